package settings

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	memory "github.com/noriahq/noria/cluster/known"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// remembered has the settings that decide where a node saves the list of members, which it reads after a restart.
type remembered struct {
	dir  string // "" for the default, "off" for nowhere
	Home string // the default folder, "" for none
}

// addRemembered defines the flag of r.
func addRemembered(in cli.Section, r *remembered) {
	in.Add("members-dir", "members_dir", "`DIR` that stores the member list for rejoining after a restart: an absolute path, or off (default: same as --state, or noria in the user's state directory)",
		cli.Of(&r.dir, "file", "", func(s string) (string, error) {
			if s != "off" && !filepath.IsAbs(s) {
				return "", errors.New("expected an absolute path, or off")
			}
			return s, nil
		}))
}

// StateHome returns the folder for state files of the user whose environment is env, or "" if there is none.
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

// MembersFile returns the file in which the node saves the list of members, or nil for none. In a shared folder, the
// name of the file depends on the node's name, cluster and address. A node without a fixed port has no file there,
// because the next node with its name may be a different one.
func (s *Settings) MembersFile() *memory.File {
	dir, shared := s.Remembered.dir, false
	switch {
	case dir == "off":
		return nil
	case dir != "":
	case s.Saves.dir != "":
		dir = s.Saves.dir
	case s.Remembered.Home == "" || strings.HasSuffix(s.Listen[PortGossip], ":0"):
		return nil
	default:
		dir, shared = s.Remembered.Home, true
	}
	sum := sha256.Sum256([]byte(s.Name + "\x00" + s.Label + "\x00" + s.Listen[PortGossip] + "\x00" + s.Advertise.Gossip))
	path := filepath.Join(dir, membersPrefix+hex.EncodeToString(sum[:8])+".json")
	if shared {
		pruneMembers(dir, path)
	}
	return memory.New(path, s.Name, s.Label)
}

const (
	membersPrefix = "members-"

	// membersMost is the maximum number of files in the user's folder, and membersOld is their maximum age.
	membersMost = 64
	membersOld  = 30 * 24 * time.Hour
)

// pruneMembers removes old files from dir, and the oldest ones if there are too many. It never removes the file named by the
// argument keep.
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
		if len(newest) < membersMost && time.Since(newest[oldest]) < membersOld {
			return
		}
		_ = os.Remove(oldest) // a file that cannot be removed does no harm
		delete(newest, oldest)
	}
}

// escapeGlob returns a pattern that matches only dir.
func escapeGlob(dir string) string {
	return strings.NewReplacer(`*`, `[*]`, `?`, `[?]`, `[`, `[[]`).Replace(dir)
}
