//go:build (linux || darwin) && !clientonly

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

func (c *keyUnlockCmd) Run(g *globals) error {
	if g.Server != "" {
		return fsapi.Errorf(fsapi.Invalid, "a locked server takes no requests: run 'strake key unlock' on its machine, without --server")
	}
	dirs, err := protectedDirs(g)
	if err != nil {
		return err
	}
	password, err := readExactPassword(c.PasswordFile, "Password of the store: ", "--password-file")
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		err := dir.Unlock(g.ctx, []byte(password))
		if err != nil && dir != dirs[0] {
			return fmt.Errorf("%s stays locked; if it has another password, give that with --group %s: %w", dir.Path, filepath.Base(dir.Path), err)
		} else if err != nil {
			return err
		}
	}
	return g.out.done(api.Empty{}, "unlocked until this machine restarts; a server that waits for the password starts now")
}

// protectedDirs returns the directories that need a password after a boot, among the data directory and those of
// its metadata groups. --group narrows the choice.
func protectedDirs(g *globals) ([]datadir.Layout, error) {
	data, err := g.groupData()
	if err != nil {
		return nil, err
	}
	if _, err := os.ReadDir(data); err != nil {
		return nil, fmt.Errorf("%w: run this as the server's user, and name its data directory with --data", err)
	}
	first := datadir.Layout{Path: data}
	if !first.Protected() { // a group has the password of its node
		first = first.First()
	}
	numbers, err := datadir.GroupNumbers(filepath.Dir(first.Group(1).Path))
	dirs := []datadir.Layout{first}
	for _, n := range numbers {
		dirs = append(dirs, first.Group(n))
	}
	if dirs = slices.DeleteFunc(dirs, func(d datadir.Layout) bool { return !d.Protected() }); err == nil && len(dirs) == 0 {
		err = fsapi.Errorf(fsapi.Invalid, "%s is not protected, and needs no unlocking: see 'strake key protect'", data)
	}
	return dirs, err
}

// explainLocked adds advice on unlocking to client.ErrNoServer if the data directory is waiting for its password.
func (g *globals) explainLocked(err error) error {
	if dir := (datadir.Layout{Path: g.Data}); errors.Is(err, client.ErrNoServer) && g.Server == "" && dir.Locked() {
		return fsapi.Errorf(fsapi.KindOf(err), "%w, as %w: %s", client.ErrNoServer, datadir.ErrLocked, dir.UnlockAdvice())
	}
	return err
}

// generatedPassword returns the file with the password that the server keeps in a data directory, or "".
func generatedPassword(data string) string { return datadir.Layout{Path: data}.PasswordSource() }
