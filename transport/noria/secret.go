package noria

import (
	"fmt"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/secret"
)

// Format implements fmt.Formatter. It prints c with Secret redacted.
func (c Config) Format(f fmt.State, verb rune) {
	type fields Config
	if c.Secret != "" {
		c.Secret = "REDACTED"
	}
	fmt.Fprintf(f, fmt.FormatString(f, verb), fields(c))
}

// withSecret returns c with the keyring and credentials that derive from its Secret.
func (c Config) withSecret() (Config, error) {
	if c.Secret == "" {
		if c.SecretMode != "" {
			return c, fmt.Errorf("%w: SecretMode is set, but Secret is empty", cluster.ErrConfig)
		}
		return c, nil
	}
	keys, err := secret.Derive(c.Secret, c.SecretMode)
	if err == nil {
		err = keys.Apply(&c.Node, &c.Peers)
	}
	if err != nil {
		return c, fmt.Errorf("%w: Secret: %w", cluster.ErrConfig, err)
	}
	return c, nil
}
