package settings

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// membersDir configures where the member list persists across restarts.
type membersDir struct {
	dir  string // "" for the default, "off" for nowhere
	Home string // the default directory, or ""
}

func addMembersDir(in cli.Section, r *membersDir) {
	in.Add("members-dir", "members_dir",
		"`DIR` that stores the member list for rejoining after a restart: an absolute path, or off (default: same as --state, or noria in the user's state directory)",
		cli.Of(&r.dir, "file", "", func(s string) (string, error) {
			if s != "off" && !filepath.IsAbs(s) {
				return "", errors.New("expected an absolute path, or off")
			}
			return s, nil
		}))
}

// StateHome returns the user's state directory from env, or "".
func StateHome(env map[string]string) string {
	switch {
	case filepath.IsAbs(env["XDG_STATE_HOME"]):
		return filepath.Join(env["XDG_STATE_HOME"], "noria")
	case filepath.IsAbs(env["HOME"]):
		return filepath.Join(env["HOME"], ".local", "state", "noria")
	case filepath.IsAbs(env["LocalAppData"]): // Windows
		return filepath.Join(env["LocalAppData"], "noria")
	}
	return ""
}

// MembersFile returns the member list's path, or "". Its name depends on the node's name, cluster
// and address. A node with an ephemeral port has none in the shared directory, because the next
// node with its name may be unrelated.
func (s *Settings) MembersFile() string {
	dir, shared := s.MembersDir.dir, false
	switch {
	case dir == "off":
		return ""
	case dir != "":
	case s.State.Dir() != "":
		dir = s.State.Dir()
	case s.MembersDir.Home == "" || strings.HasSuffix(s.Listen[PortGossip], ":0"):
		return ""
	default:
		dir, shared = s.MembersDir.Home, true
	}
	sum := sha256.Sum256([]byte(s.Name + "\x00" + s.Label + "\x00" + s.Listen[PortGossip] + "\x00" + s.Advertise.Gossip))
	path := filepath.Join(dir, membersPrefix+hex.EncodeToString(sum[:8])+".json")
	if shared {
		pruneMembers(dir, path)
	}
	return path
}

const (
	membersPrefix = "members-"

	// Bounds on the files in the shared directory.
	maxMemberFiles   = 64
	maxMemberFileAge = 30 * 24 * time.Hour
)

// pruneMembers removes old and excess files from dir, except keep.
func pruneMembers(dir, keep string) {
	files, _ := filepath.Glob(filepath.Join(escapeGlob(dir), membersPrefix+"*"))
	newest := map[string]time.Time{}
	for _, f := range files {
		if info, err := os.Lstat(f); err == nil && info.Mode().IsRegular() && f != keep {
			newest[f] = info.ModTime()
		}
	}
	for len(newest) > 0 {
		var oldest string
		for f, at := range newest {
			if oldest == "" || at.Before(newest[oldest]) {
				oldest = f
			}
		}
		if len(newest) < maxMemberFiles && time.Since(newest[oldest]) < maxMemberFileAge {
			return
		}
		_ = os.Remove(oldest) // best effort
		delete(newest, oldest)
	}
}

func escapeGlob(dir string) string {
	return strings.NewReplacer(`*`, `[*]`, `?`, `[?]`, `[`, `[[]`).Replace(dir)
}
