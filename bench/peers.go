package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
)

// peers are file systems that do the same work in turns. Those of the flag -peer are mounted already.
type peers []*subject

// String implements flag.Value.
func (p *peers) String() string { return "" }

// Set implements flag.Value: NAME=DIR, and what is known of it, as in NAME=DIR,pid=123,note=TEXT.
func (p *peers) Set(text string) error {
	name, rest, _ := strings.Cut(text, "=")
	dir, rest, _ := strings.Cut(rest, ",")
	s := &subject{name: name, dir: dir}
	for rest != "" {
		key, value, _ := strings.Cut(rest, "=")
		if key == "note" { // the last: it may have commas
			s.note = value
			break
		}
		value, rest, _ = strings.Cut(value, ",")
		switch key {
		case "pid":
			if s.pid = value; len(s.pids()) == 0 {
				return fmt.Errorf("%q is no process, and no file with the numbers of some", value)
			}
		case "bucket":
			s.bucket = value
		case "cold":
			s.restart = value
		default:
			return fmt.Errorf("%q: want NAME=DIR, and pid=, bucket=, cold= or note=", text)
		}
	}
	switch info, err := os.Stat(dir); {
	case name == "" || dir == "":
		return fmt.Errorf("%q: want NAME=DIR", text)
	case err != nil:
		return err
	case !info.IsDir():
		return fmt.Errorf("%s is no directory", dir)
	}
	*p = append(*p, s)
	return nil
}

// distinct fails if two peers have one name, under which their figures would be mixed.
func (p *peers) distinct() error {
	for i, s := range *p {
		if slices.ContainsFunc((*p)[:i], func(o *subject) bool { return o.name == s.name }) {
			return fmt.Errorf("two peers are called %q: give -peer another name", s.name)
		}
	}
	return nil
}

// pids are the processes that serve a peer: the one that was named, or those in the file that was, as they are now.
func (s *subject) pids() (all []int) {
	text := s.pid
	if b, err := os.ReadFile(text); err == nil {
		text = string(b)
	}
	for _, f := range strings.Fields(text) {
		if pid, err := strconv.Atoi(f); err == nil {
			all = append(all, pid)
		}
	}
	return all
}

// enter gives a peer an empty directory of its own, which is machine.mnt then.
func (m *machine) enter() error {
	if m.s.dir == "" {
		return nil
	}
	own, err := os.MkdirTemp(m.s.dir, "bench-")
	if err != nil {
		return err
	}
	m.beside = append(m.beside, func() error { return os.RemoveAll(own) })
	m.own, err = filepath.Abs(own)
	return err
}

// forget makes a peer start anew, with nothing in its caches, if it said how.
func (m *machine) forget() error {
	if strings.TrimSpace(m.s.restart) == "" {
		return nil
	}
	m.rss = m.peak()
	command := strings.Fields(m.s.restart)
	if out, err := exec.CommandContext(m.ctx, command[0], command[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", m.s.restart, err, out)
	}
	return nil
}

// peerGroups measure mounts: also the memory in each group, and what those in a bucket ask of it.
func peerGroups() []group {
	asking := map[string][]string{"seq": {"write", "read"}, "small": {"create"}, "sqlite": {"sqlite"}, "git": {"git"}}
	set := mountGroups()
	for i := range set {
		g := &set[i]
		g.measures = slices.DeleteFunc(g.measures, func(m measure) bool { return m.name == g.memory })
		g.memory = "memory-" + g.name
		g.measures = append(g.measures, memory(g.memory, "server's memory, peak"))
		for _, work := range asking[g.name] {
			g.measures = append(g.measures, billed(work)...)
		}
	}
	return set
}

// printPeers prints a column for each file system.
func printPeers(w io.Writer, res results, set []group, all peers) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprint(t, "measure\t")
	for _, s := range all {
		fmt.Fprintf(t, "%s\t", s.name)
	}
	fmt.Fprintln(t, "unit\t")
	for _, g := range set {
		for _, m := range g.measures {
			if len(res[m.name]) == 0 {
				continue
			}
			fmt.Fprintf(t, "%s\t", m.name)
			for _, s := range all {
				text, of := "-", median
				if m.highest {
					of = slices.Max[[]float64]
				}
				if got := res[m.name][s.name]; len(got) > 0 && (s.pid != "" || s.command != nil || !m.computing()) {
					text = figure(of(got))
				}
				fmt.Fprintf(t, "%s\t", text)
			}
			fmt.Fprintf(t, "%s\t\n", m.unit)
		}
	}
	_ = t.Flush()
	for _, s := range all {
		if s.note != "" {
			fmt.Fprintf(w, "%s: %s\n", s.name, s.note)
		}
	}
}

// computing says that a measure is of the server's process.
func (m *measure) computing() bool {
	return strings.HasPrefix(m.name, "cpu-") || strings.HasPrefix(m.name, "fetch-") || strings.HasPrefix(m.name, "memory")
}

var errNoPeers = errors.New("name at least two mounted file systems: -peer NAME=DIR -peer NAME=DIR, or give -juicefs")
