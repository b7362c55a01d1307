package settings

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/textfile"
	"github.com/noriahq/noria/internal/watch"
)

// A ConfigText is the raw content of the --config file or directory.
type ConfigText struct {
	Path  string
	Files []string // just Path, if that is a file
	Texts [][]byte
}

// Equal reports whether c and o are the same files with the same text.
func (c ConfigText) Equal(o ConfigText) bool {
	return slices.Equal(c.Files, o.Files) &&
		slices.EqualFunc(c.Texts, o.Texts, func(a, b []byte) bool { return bytes.Equal(textfile.UTF8(a), textfile.UTF8(b)) })
}

// TextOf returns the configuration at path, given b from ReadFile.
func TextOf(path string, b []byte) (ConfigText, error) {
	if isDir(path) {
		return ReadConfig(path)
	}
	return ConfigText{Path: path, Files: []string{path}, Texts: [][]byte{b}}, nil
}

// ReadConfig reads a configuration file or directory.
func ReadConfig(path string) (ConfigText, error) {
	c := ConfigText{Path: path}
	files, err := ConfigFiles(path)
	if err != nil {
		return c, cli.Usagef("configuration file: %w", err)
	}
	c.Files = files
	for _, file := range files {
		b, err := ReadFile(file)
		if err != nil {
			return c, err
		}
		c.Texts = append(c.Texts, b)
	}
	return c, nil
}

// ConfigFiles returns path or, for a directory, its *.yaml and *.yml files, recursively and sorted.
// It skips dotfiles, which Kubernetes adds to volumes.
func ConfigFiles(path string) ([]string, error) {
	if !isDir(path) {
		return []string{path}, nil
	}
	all, _, err := watch.List(path, ".*")
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(file string) bool {
		return !slices.Contains([]string{".yaml", ".yml"}, strings.ToLower(filepath.Ext(file)))
	})
	if len(all) == 0 {
		return nil, fmt.Errorf("directory %s contains no *.yaml or *.yml files", path)
	}
	size := int64(0)
	for _, file := range all {
		if info, err := os.Stat(file); err == nil {
			size += info.Size()
		}
	}
	if size > strict.MaxText {
		return nil, fmt.Errorf("the *.yaml and *.yml files in %s total more than %d bytes (16 MiB)", path, strict.MaxText)
	}
	return all, nil
}

func configDir(path string) string {
	if isDir(path) {
		return path
	}
	return filepath.Dir(path)
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// ReadFile reads a configuration file. It returns nil for a directory, which TextOf reads itself.
func ReadFile(path string) ([]byte, error) {
	if isDir(path) {
		return nil, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, cli.Usagef("configuration file: %w", err)
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, strict.MaxText+1))
	if err != nil {
		return nil, cli.Usagef("configuration file: %w", err)
	}
	if len(b) > strict.MaxText {
		return nil, cli.Usagef("configuration file %s is larger than %d bytes (16 MiB)", path, strict.MaxText)
	}
	return b, nil
}
