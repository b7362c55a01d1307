package commands

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/spf13/pflag"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// lock adds the certificates, keys, tokens and label of a node to s. It reads them from the node's configuration file in the
// folder of --secure.
func (f *fleet) lock(s *settings) error {
	if f.secure == "" {
		return nil
	}
	path := filepath.Join(f.secure, s.name+".yaml")
	b, err := readFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return cli.Usagef("--secure: there is no %s: make it with \"noria config init --tls --dir %s %s\"", path, f.secure, s.name)
	}
	if err != nil {
		return err
	}
	var said settings
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	addSettings(flags, &said)
	in, err := fromFile(flags, path, b, nil)
	if err == nil {
		err = in.misplaced(flags, path)
	}
	if err != nil {
		return err
	}
	s.guards, s.label = said.guards, said.label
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
