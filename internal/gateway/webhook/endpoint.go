package webhook

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/watch"
)

// Sizes in bytes. The specification sets those of a secret.
const (
	minSecret     = 24
	maxSecret     = 64
	maxSecretFile = 4 << 10
)

// Check verifies that to's secrets are readable. Errors never contain a secret.
func Check(to *policy.Webhook) error {
	_, err := readSecrets(to)
	return err
}

// readSecrets returns several secrets during a rotation.
func readSecrets(to *policy.Webhook) (secrets [][]byte, err error) {
	if to.SecretFile == "" {
		return parseSecrets("environment variable "+strict.Clip(to.SecretEnv), to.SecretValue())
	}
	err = watch.New(maxSecretFile, func(contents [][]byte) (err error) {
		secrets, err = parseSecrets(to.SecretFile, string(contents[0]))
		return err
	}, to.SecretFile).Read()
	return secrets, err
}

func parseSecrets(source, text string) (secrets [][]byte, _ error) {
	const want = "expected whsec_ followed by 24 to 64 random bytes in base64; generate one with: echo whsec_$(openssl rand -base64 32)"
	for word := range strings.FieldsSeq(text) {
		encoded, hasPrefix := strings.CutPrefix(word, "whsec_")
		secret, err := base64.StdEncoding.DecodeString(encoded)
		if !hasPrefix || err != nil || len(secret) < minSecret || len(secret) > maxSecret {
			return nil, fmt.Errorf("%s does not contain a valid secret; %s", source, want)
		}
		secrets = append(secrets, secret)
	}
	if len(secrets) == 0 {
		return nil, fmt.Errorf("%s is unset or empty; %s", source, want)
	}
	return secrets, nil
}

// sign returns the webhook-signature header, with one signature per secret.
func sign(secrets [][]byte, m message, timestamp string) string {
	signatures := make([]string, len(secrets))
	for i, secret := range secrets {
		mac := hmac.New(sha256.New, secret)
		mac.Write([]byte(m.id + "." + timestamp + "."))
		mac.Write(m.body)
		signatures[i] = "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
	}
	return strings.Join(signatures, " ")
}
