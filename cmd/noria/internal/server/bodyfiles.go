package server

import (
	"log/slog"
	"os"
)

// diskTemp is the directory for temporary files that are too large for memory.
const diskTemp = "/var/tmp"

// placeBodies returns the directory for large bodies, and how many bytes of them may be there. A negative number means that no
// bodies may be there, as in gateway.Config. The argument given is the value of --max-body-files, or 0 if the flag is not set. If
// bodies cannot be in files, placeBodies logs the reason.
func placeBodies(given int64, log *slog.Logger) (dir string, most int64) {
	if given < 0 {
		return "", given
	}
	dir, err := bodyDir()
	if most = given; most == 0 {
		most = usualBodyFiles(dir)
	}
	switch {
	case err != nil:
		log.Warn("cannot spill large request bodies to disk; bursts of them get 503", "dir", dir, "err", err,
			"fix", "set $TMPDIR to a writable directory, or --max-body-files to 0")
	case most == 0:
		log.Info("large request bodies are buffered only in memory; bursts of them get 503", "dir", dir, "fix", "set --max-body-files")
	}
	if most == 0 {
		most = -1
	}
	return dir, most
}

// bodyDir returns the directory for large bodies: $TMPDIR if it is set, else diskTemp if it is writable, else the
// system's. The error is the reason why the directory is not writable.
func bodyDir() (string, error) {
	if os.Getenv("TMPDIR") == "" && tryDir(diskTemp) == nil {
		return diskTemp, nil
	}
	dir := os.TempDir()
	return dir, tryDir(dir)
}

// tryDir returns an error if no file can be written in dir.
func tryDir(dir string) error {
	f, err := os.CreateTemp(dir, "noria-*")
	if err != nil {
		return err
	}
	_ = f.Close()
	return os.Remove(f.Name())
}

// usualBodyFiles returns how many bytes of bodies may be in dir if --max-body-files is not set: a quarter of the free space. The
// files are unlinked, so if they filled the disk, nobody could see the cause. The result is 0 if dir is in memory or may be small:
// containers often have a /tmp that must not fill up.
func usualBodyFiles(dir string) int64 {
	if dir == "/tmp" && os.Getenv("TMPDIR") == "" {
		return 0
	}
	return min(freeDisk(dir)/4, 10<<30)
}
