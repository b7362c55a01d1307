package identity_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
)

func TestMissingKeyFileSuggestsCommand(t *testing.T) {
	_, err := identity.New(identity.Config{
		Identities: policy.Identities{Keys: &policy.Keys{File: filepath.Join(t.TempDir(), "keys.yaml")}},
	})
	if err == nil || !strings.Contains(err.Error(), "noria config hash-key") {
		t.Errorf("New without the key file: %v", err)
	}
}
