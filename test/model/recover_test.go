//go:build linux

package model

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// Ways to recover a store.
const (
	byKit     = "kit"     // strake recover
	byRebuild = "rebuild" // strake fsck --rebuild, with the password or key file
	alone     = "alone"   // strake cluster recover --alone, on the last voter
)

// lostAndFound gets the content that recovered metadata does not know. The model says nothing about it.
const lostAndFound = "/lost+found"

// recoverStore loses the data directory and the drives s.name, and recovers as s.how says. A cluster loses all
// nodes, but not the drives of node s.n, nor with s.name "none" any others. See restore for what follows.
func recoverStore(w *world, s step) error {
	m, dead := w.node(s), w.drivesNamed(s.name)
	if s.how == alone && (w.kind != cluster || s.name != "") {
		return errSkip
	}
	if s.how == byKit {
		if err := saveKit(w, s); err != nil {
			return err
		}
	}
	if s.how == alone { // no other voter is sure to have the last change
		w.await("a node leads", func() (err error) {
			m, err = w.leader()
			return err
		})
	}
	if s.how == alone && w.group != 0 { // it must vote in both groups; prepareLoss leaves it time to get all changes
		m = w.voters()[0]
	}
	if w.kind == cluster && s.name != "none" {
		dead = except(w.drives(), m.drives...)
	}
	detachRemotes(w)
	expected, err := prepareLoss(w, dead)
	if err != nil {
		return err
	}
	w.detach(func(m *mount) bool { return m.client != nil })
	for _, node := range w.nodes {
		node.stop(syscall.SIGKILL)
	}
	switch left := except(w.drives(), dead...); {
	case s.how == alone:
		err = continueAlone(w, m)
	case w.kind == cluster:
		err = recoverCluster(w, s.how, left, len(dead) > 0)
	default:
		err = errors.Join(loseDrives(w, dead), recoverOn(w, m, s.how, left, len(dead) > 0))
	}
	if err != nil {
		return err
	}
	if err := w.front.start(); err != nil {
		return err
	}
	if w.kind == cluster {
		w.await("the recovered node leads", func() (err error) {
			if w.front.member, err = w.leaderName(); err == nil {
				_, err = w.leader() // a further group starts later
			}
			return err
		})
	}
	return restore(w, s, expected, false)
}

// recoverOn gives a stopped machine an empty data directory, and fills it from the drives that are left.
// Unless some are missing, the command must find no problem.
func recoverOn(w *world, m *machine, how string, left []drive, missing bool) error {
	w.rebuilt, w.restored = true, true
	err := newDisk(m.disk, w.dataDiskSize())
	if err != nil {
		return err
	}
	args := []string{"fsck", "--rebuild", "--password-file", w.passwordFile()}
	if how == byKit {
		args = []string{"recover", w.kitFile(), "--yes", "--config", m.config()}
	} else if w.keyFile != "" {
		args = []string{"fsck", "--rebuild", "--config", m.config()}
	}
	if how == byKit || w.kind != bucket { // where the server itself fetches everything
		if err = m.command(append(args, driveFlags(left)...)...); missing {
			err = tolerateProblems(err)
		}
	}
	if err != nil {
		return err
	}
	if how == byKit || w.keyFile != "" {
		return w.copyPassword(m)
	}
	return errors.Join(os.MkdirAll(m.data(), 0o700), os.WriteFile(m.data()+"/password", []byte(w.secrets.password), 0o600))
}

func driveFlags(drives []drive) (args []string) {
	for _, d := range drives {
		args = append(args, "--drive", d.path())
	}
	return args
}

// recoverCluster moves the disks that are left of a stopped cluster into a new machine, and recovers there.
func recoverCluster(w *world, how string, left []drive, missing bool) error {
	m, err := newMachine(w, nil)
	if err != nil {
		return err
	}
	for i, d := range left {
		moved := drive{name: d.name, tier: d.tier, disk: fmt.Sprint(m.disk, "-disk", i)}
		err = errors.Join(err, newDisk(moved.disk, largeDisk), copyDisk(d.path(), moved.path()))
		m.drives = append(m.drives, moved)
	}
	for _, old := range w.nodes {
		err = errors.Join(err, scrap(w, old))
	}
	w.nodes, w.front = []*machine{m}, m
	return errors.Join(err, recoverOn(w, m, how, m.drives, missing))
}

// continueAlone makes one voter of a stopped cluster its only node.
func continueAlone(w *world, m *machine) (err error) {
	for _, old := range except(w.nodes, m) {
		err = errors.Join(err, scrap(w, old))
	}
	w.front = m
	delete(w.images, m.disk) // the manual forbids to start a voter of the old cluster
	return errors.Join(err, m.command("cluster", "recover", "--alone", "--config", m.config()))
}
