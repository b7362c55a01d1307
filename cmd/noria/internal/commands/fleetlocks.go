package commands

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
)

// lock adds the certificates, keys, tokens and label of a node to s. It reads them from the node's configuration file in the
// folder of --secure.
func (f *fleet) lock(s *settings.Settings) error {
	if f.secure == "" {
		return nil
	}
	path := filepath.Join(f.secure, s.Name+".yaml")
	b, err := settings.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return cli.Usagef("--secure: there is no %s: make it with \"noria config init --tls --dir %s %s\"", path, f.secure, s.Name)
	}
	if err != nil {
		return err
	}
	var said settings.Settings
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	settings.Add(flags, &said)
	in, err := settings.FromFile(flags, path, b, nil)
	if err == nil {
		err = in.Misplaced(flags, path)
	}
	if err != nil {
		return err
	}
	s.Guards, s.Label = said.Guards, said.Label
	return nil
}

// secured returns the options with which curl sends a token and accepts the fleet's CA, or "" without --secure. The argument
// tokens is the name of the file with the token.
func (f *fleet) secured(tokens string) string {
	if f.secure == "" {
		return ""
	}
	return " --cacert " + filepath.Join(f.secure, fileCA) + ` -H "Authorization: Bearer $(cut -d' ' -f2 ` + filepath.Join(f.secure, tokens) + `)"`
}

// scheme returns the beginning of URLs for the ports of f.
func (f *fleet) scheme() string {
	if f.secure == "" {
		return "http://"
	}
	return "https://"
}
