package commands

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// The files that config init --tls makes for all nodes of a folder. Each node has further files of its own.
const (
	fileCA          = "ca.crt"
	fileCAKey       = "ca.key"
	fileAPITokens   = "api.tokens"
	fileAdminTokens = "admin.tokens"
)

// The lifetimes of certificates that config init --tls makes.
const (
	lifeCA   = 10 * 365 * 24 * time.Hour
	lifeNode = 365 * 24 * time.Hour
)

// An initial value has the settings of config init.
type initial struct {
	tls   bool
	nodes int
	dir   string
	label string
	hosts []string // more names for every node's certificate
	days  int
	force bool
	renew bool
	newCA bool // with renew: make a new CA, and no other files
	out   output

	folder *os.Root
	made   initialData
}

// initialData is the output of config init as JSON.
type initialData struct {
	Dir   string    `json:"dir"`
	Files []string  `json:"files"` // in dir
	Kept  []string  `json:"kept,omitempty"`
	Nodes []string  `json:"nodes,omitempty"`
	Ends  time.Time `json:"certificates_end,omitzero"`

	CAEnds time.Time `json:"ca_ends,omitzero"`

	Next []string `json:"next"` // the next commands to type
}

// A seat is one of the nodes for which config init makes files.
type seat struct {
	name, host string // host is "" on this machine
	at         int    // its index, which determines its ports if it is on this machine
}

// newConfigInit returns the command config init.
func newConfigInit(p *process) *cobra.Command {
	var i initial
	cmd := &cobra.Command{
		Use:   "init [NAME[=HOST]...]",
		Short: "Make a configuration file to begin with, or all that a secure fleet needs",
		Long: `Makes a configuration file with comments, noria.yaml.

With --tls, it makes everything for a fleet with protected ports: a CA for development and small fleets, a certificate for
each node, which is valid for one year, a key that encrypts gossip, tokens for the API and for admins, and a configuration
file for each node. With NAME=HOST, the node listens at that host: copy its configuration file there, with the files that
it names. Without a host, all nodes are on this machine, and the ports of each are higher by 10.

Existing files are not overwritten. To add nodes, run the command again in the same folder with new names. "noria config
renew" makes new certificates before the old ones expire, and so does --renew.`,
		Example: `  noria config init
  noria config init --tls && noria fleet --secure secure
  noria config init --tls --dir secure a=10.0.0.1 b=10.0.0.2 c=10.0.0.3`,
		RunE: func(_ *cobra.Command, args []string) error { return i.run(p, args) },
	}
	s := section{flags: cmd.Flags(), name: "init"}
	s.toggle("tls", "tls", "certificates, keys and tokens for a fleet", &i.tls)
	s.add("nodes", "nodes", "`NUMBER` of nodes if none are named; they are called node-1 and so on", of(&i.nodes, "number", "3", whole(1, 50)))
	s.add("dir", "dir", "`DIR` to write to (default: secure with --tls, otherwise the current one)", of(&i.dir, "folder", "", text))
	s.add("label", "label", "`LABEL` of the cluster, which the certificates contain", of(&i.label, "label", "noria", text))
	s.add("host", "host", "additional `HOST` for which the certificates are valid, such as that of a load balancer; several with commas or repeated", &list{to: &i.hosts, parse: text, kind: "hosts"})
	s.add("days", "days", "`DAYS` for which the certificates of nodes are valid", of(&i.days, "number", "365", whole(1, 3650)))
	s.toggle("renew", "renew", "make new certificates for the named nodes, or for all nodes in the folder, signed with the folder's CA", &i.renew)
	s.toggle("force", "force", "overwrite existing files, including the CA", &i.force)
	addOutput(section{flags: cmd.Flags(), name: "client"}, &i.out)
	cmd.Flags().SortFlags = false
	return cmd
}

// run makes the files of the named nodes.
func (i *initial) run(p *process, names []string) error {
	if !i.tls && (i.renew || len(names) > 0) {
		return usagef("nodes are named, and certificates renewed, with --tls")
	}
	if i.dir == "" {
		i.dir = "."
		if i.tls {
			i.dir = "secure"
		}
	}
	if !i.renew {
		if err := os.MkdirAll(i.dir, 0o700); err != nil {
			return usagef("--dir is %s: %w", i.dir, err)
		}
	}
	var err error
	if i.folder, err = os.OpenRoot(i.dir); err != nil {
		return usagef("--dir is %s: %w", i.dir, err)
	}
	defer i.folder.Close()
	i.made.Dir = i.dir
	switch {
	case i.renew:
		err = i.renewAll(p.program, names)
	case i.tls:
		err = i.secure(p.program, names)
	default:
		err = i.plain(p.program)
	}
	if err != nil {
		return err
	}
	return i.out.print(p.stdout, i.made, i.made.text(p.paint(p.stdout)))
}

// text returns a function that prints d for people.
func (d initialData) text(c paint) func(io.Writer) {
	return func(w io.Writer) {
		for _, f := range d.Files {
			fmt.Fprintln(w, "wrote", filepath.Join(d.Dir, f))
		}
		for _, f := range d.Kept {
			fmt.Fprintln(w, "kept ", filepath.Join(d.Dir, f))
		}
		if !d.Ends.IsZero() {
			fmt.Fprintf(w, "\nCertificates are good until %s. Files of keys and tokens are for their owner's eyes alone.\n", d.Ends.UTC().Format(time.DateOnly))
		}
		if !d.CAEnds.IsZero() {
			fmt.Fprintf(w, "The CA is good until %s; \"noria config renew --ca\" makes the next one.\n", d.CAEnds.UTC().Format(time.DateOnly))
		}
		fmt.Fprint(w, "\nWhat to type next:\n\n")
		for _, line := range d.Next {
			fmt.Fprintln(w, "  "+c.bold(line))
		}
	}
}

// plain makes a configuration file with comments.
func (i *initial) plain(program string) error {
	const name = "noria.yaml"
	if !i.force && i.has(name) {
		return usagef("%s exists already: write elsewhere with --dir, or overwrite it with --force", filepath.Join(i.dir, name))
	}
	i.made.Next = []string{program + " config check " + filepath.Join(i.dir, name), program + " serve --config " + filepath.Join(i.dir, name)}
	return i.write(name, 0o644, commented())
}

// commented returns a configuration file with all fields, which are commented out.
func commented() []byte {
	var sections []string
	fields := map[string][]byte{}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SortFlags = false
	addSettings(flags, new(settings))
	flags.VisitAll(func(f *pflag.Flag) {
		in, field, _ := strings.Cut(annotation(f, inFile), ".")
		if _, known := fields[in]; !known {
			sections = append(sections, in)
		}
		_, usage := pflag.UnquoteUsage(f)
		usage, _, _ = strings.Cut(usage, " [$")
		value := f.DefValue
		if strings.ContainsAny(value, "{}[]:#,") {
			value = strconv.Quote(value)
		}
		fields[in] = fmt.Appendf(fields[in], "\n  # %s\n  # %s\n", usage, strings.TrimSpace(field+": "+value))
	})
	b := []byte("# The configuration of noria serve. Each commented field shows its default, or none. \"noria config sample\"\n" +
		"# prints a policy, which may stand here too.\n")
	for _, in := range sections {
		b = append(fmt.Appendf(b, "\n%s:", in), fields[in]...)
	}
	return b
}
