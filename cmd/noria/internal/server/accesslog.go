package server

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"time"
)

// movedEvery is how often a logFile checks whether its file was moved away.
const movedEvery = time.Second

// A logFile appends to a file. After logrotate or another program has moved or removed the file, it creates a new
// one. Only one goroutine may use it.
type logFile struct {
	path   string
	file   *os.File
	looked time.Time
}

// openLog returns a writer that appends to the file at path, or writes to standard output.
func openLog(path string) (io.Writer, error) {
	if path == "/dev/stdout" {
		return os.Stdout, nil // not opened by its name, because it may be a socket
	}
	l := &logFile{path: path}
	return l, l.open()
}

// open opens the file, and creates it if it does not exist.
func (l *logFile) open() error {
	f, err := os.OpenFile(l.path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o640) // log collectors are members of the file's group
	if err != nil {
		return err
	}
	if l.file != nil {
		_ = l.file.Close() // it buffers nothing, so nothing is lost
	}
	l.file, l.looked = f, time.Now()
	return nil
}

// Write implements io.Writer.
func (l *logFile) Write(p []byte) (int, error) {
	if time.Since(l.looked) >= movedEvery && l.moved() {
		if err := l.open(); err != nil {
			return 0, err
		}
	}
	return l.file.Write(p)
}

// moved reports whether the open file is no longer at l.path.
func (l *logFile) moved() bool {
	l.looked = time.Now()
	there, err := os.Stat(l.path)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	open, err := l.file.Stat()
	return err == nil && !os.SameFile(there, open)
}
