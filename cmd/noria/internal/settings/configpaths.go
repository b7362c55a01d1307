package settings

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
)

const flagJoin = "join"

func appendWarning(all []string, field, warning string) []string {
	if warning == "" {
		return all
	}
	return append(all, field+warning)
}

// workDirFallback annotates flags whose paths may also be relative to the working directory.
const workDirFallback = "noria_was_elsewhere"

// resolveConfigPath resolves path against file's directory. With fallback, a path that exists only
// in the working directory is used with a warning.
func resolveConfigPath(file, path string, fallback bool) (found, warning string) {
	found = cli.ResolvePath(filepath.Dir(file), path)
	if !fallback || found == path || exists(found) || !exists(path) {
		return found, ""
	}
	return path, misplacedFile(path, found)
}

// identityFileWarnings flags files that exist only in the working directory.
func identityFileWarnings(i policy.Identities) (warnings []string) {
	try := func(field, dir, file string) {
		if found := cli.ResolvePath(dir, file); file != "" && dir != "" && found != file && !exists(found) && exists(file) {
			warnings = append(warnings, field+misplacedFile(file, found))
		}
	}
	if i.Keys != nil {
		try("identities.keys.file", i.Keys.Dir, i.Keys.File)
	}
	if i.JWT != nil {
		try("identities.jwt.jwks_file", i.JWT.Dir, i.JWT.JWKSFile)
	}
	return warnings
}

// misplacedFile returns a warning to follow the field name. want is the proper location.
func misplacedFile(path, want string) string {
	return fmt.Sprintf(" resolves to %s in the working directory; move it next to the configuration file that references it: %s",
		strict.Shown(path), strict.Shown(want))
}

// CheckPaths rejects paths that may be secrets, because an open error would print them. path is the
// configuration's.
func (c Contents) CheckPaths(flags *pflag.FlagSet, path string) error {
	errs := []error{c.CheckSecretPaths(flags, path)}
	if c.Policy != nil {
		for _, r := range c.Policy.Routes {
			if k := r.UpstreamKey; k != nil && cli.MayBeSecret(k.File, configDir(path)) {
				errs = append(errs, cli.Usagef("%s: routes.%s.upstream_key.file %w", path, r.Name, cli.ErrSecretAsPath))
			}
			for i := range r.Upstreams {
				if k := r.UpstreamAt(i).Key; k != nil && cli.MayBeSecret(k.File, configDir(path)) {
					errs = append(errs, cli.Usagef("%s: routes.%s.upstreams.%d.key.file %w", path, r.Name, i, cli.ErrSecretAsPath))
				}
			}
		}
		if w := c.Policy.Webhook; w != nil && cli.MayBeSecret(w.SecretFile, configDir(path)) {
			errs = append(errs, cli.Usagef("%s: webhook.secret.file %w", path, cli.ErrSecretAsPath))
		}
	}
	return errors.Join(errs...)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
