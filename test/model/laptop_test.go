//go:build linux

package model

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/core/api"
)

// laptop is a computer that strake connect has set up. It is on the server's machine, as a server without TLS pairs no other.
type laptop struct {
	w      *world
	client *process
}

func (l *laptop) home() string { return l.w.root + "/laptop" }

// path is where the laptop has a path of the volume.
func (l *laptop) path(p string) string { return l.home() + "/Strake" + p }

func (l *laptop) command(args ...string) *exec.Cmd {
	cmd := exec.Command(l.w.program, args...)
	cmd.Env = []string{"HOME=" + l.home(), "XDG_DATA_HOME=" + l.home(), "PATH=" + os.Getenv("PATH")}
	return cmd
}

func (l *laptop) run(args ...string) error {
	return l.w.front.inside(func() error { return run(l.command(args...)) })
}

// logIn starts the mount, and waits until it shows a path.
func (l *laptop) logIn(p string) error {
	err := l.w.front.inside(func() (err error) {
		l.client, err = l.w.processes.start(l.command("connect", "--foreground"), l.home()+".log")
		return err
	})
	if err == nil {
		l.w.await("the laptop has mounted", func() error { _, err := os.Stat(l.path(p)); return err })
	}
	return err
}

func (l *laptop) unsent() (files int, err error) {
	var status struct {
		Connection struct{ Offline api.OfflineStatus }
	}
	err = l.w.front.inside(func() error {
		out, _ := l.command("status", "--json").Output() // it fails without the server
		return json.Unmarshal(out, &status)
	})
	return status.Connection.Offline.UnsentFiles, err
}

// laptopAway has the server crash right after a laptop has overwritten a file, and the laptop restart without it. Its
// offline folder must stay readable, and its write must arrive. With s.door, that overwrites the file first, and both
// versions must be kept.
func laptopAway(w *world, s step) error {
	if w.listen != loopback {
		return errSkip
	}
	const essay, ticket = inboxDir + "/essay", inboxDir + "/ticket"
	l, kept, mine := &laptop{w: w}, w.freshContent(), w.freshContent()
	var offer api.PairingCode
	if err := errors.Join(os.MkdirAll(l.home(), 0o700), w.mkdirAll(inboxDir), store(w, "rest", essay, w.freshContent()), store(w, "rest", ticket, kept),
		w.front.inside(func() error {
			out, err := exec.Command(w.program, "pair", "admin", "--json", "--data", w.front.data()).CombinedOutput()
			if err != nil {
				return fmt.Errorf("pair: %w: %s", err, out)
			}
			return json.Unmarshal(out, &offer)
		})); err != nil {
		return err
	}
	if err := errors.Join(l.run("connect", offer.Code, "127.0.0.1:7420", "--no-login"), l.run("offline", "add", l.path(ticket)), l.run("umount", l.path("")), l.logIn(ticket),
		os.WriteFile(l.path(essay), mine, 0o644)); err != nil {
		return err
	}
	w.front.stop(syscall.SIGKILL)
	l.client.end(syscall.SIGTERM)
	unsent, err := l.unsent() // none if the machine is so slow that a commit came first
	if err := errors.Join(err, l.logIn(ticket)); err != nil {
		return err
	}
	if got, err := os.ReadFile(l.path(ticket)); !bytes.Equal(got, kept) {
		return violated("offline", "an offline file has %d bytes of %d: %v", len(got), len(kept), err)
	}
	l.client.end(syscall.SIGTERM)
	if err := start(w, w.front); err != nil {
		return err
	}
	want := mine
	if s.how == "conflict" {
		want = w.freshContent()
		err = store(w, s.door, essay, want)
	}
	if err := errors.Join(err, l.logIn(ticket)); err != nil {
		return err
	}
	w.await("the laptop has sent everything", func() error {
		if n, err := l.unsent(); n > 0 || err != nil {
			return errors.Join(err, errors.New("it has not"))
		}
		return nil
	})
	copies, _ := filepath.Glob(l.path(essay) + " (conflict *")
	if wanted := s.how == "conflict" && unsent > 0; wanted != (len(copies) == 1) {
		return violated("offline", "with %d unsent files and %q, the conflict copies are %q", unsent, s.how, copies)
	}
	for _, name := range copies {
		err = checkStored(w, strings.TrimPrefix(name, l.path("")), mine)
	}
	return errors.Join(err, checkStored(w, essay, want), l.run("disconnect"), removeTree(w, inboxDir), readAllVolumes(w))
}
