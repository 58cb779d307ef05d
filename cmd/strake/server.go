package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"golang.org/x/term"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// localServer is asked where no server was named or found.
const localServer = "http://127.0.0.1:7420"

// lookFor is how long a command that was told no server looks for one.
const lookFor = 1500 * time.Millisecond

// client is the server this invocation talks to.
func (g *globals) client() *client.Client {
	if g.found == nil {
		g.found = g.dial()
		client.ReportWaits(g.found, func(w *api.Waiting) {
			fmt.Fprintf(os.Stderr, "strake: the server is waiting for storage: %s\nThis command continues when it is back. Press Ctrl-C to give up.\n", w.Reason)
		})
	}
	return g.found
}

// dial chooses the server: the one that was named; else the one on the data directory; else the one that
// strake connect has saved or, for those who have a token to show, one that they confirm.
func (g *globals) dial() *client.Client {
	if s, err := g.connected(); err != nil {
		return client.Refused(err)
	} else if s != nil {
		return s.CommandClient()
	}
	if err := g.readToken(); err != nil {
		return client.Refused(err)
	}
	data, err := g.groupData()
	if err != nil {
		return client.Refused(err)
	}
	at := g.Server
	if at == "" && g.Token != "" && g.group == nil {
		if _, err := os.Stat(client.Socket(g.Data)); err != nil {
			if at, err = g.confirmed(); err != nil {
				return client.Refused(err)
			}
		}
	}
	if at == "" && !servesHere {
		return client.Refused(fsapi.Errorf(fsapi.Invalid, "name the server: give --server URL, or set STRAKE_SERVER; or join one with 'strake connect CODE'"))
	}
	c := client.Dial(at, g.Token, data)
	c.EnableRetries()
	if g.CA != "" && at != "" {
		c.Trust(g.CA)
	}
	return c
}

// elsewhere is the server to mount from: the one that was named, or, where none runs on the data directory, one that
// was found. "": the one on the data directory.
func (g *globals) elsewhere() (string, error) {
	if err := g.readToken(); err != nil || g.Server != "" {
		return g.Server, err
	}
	if _, err := os.Stat(client.Socket(g.Data)); err == nil || g.Token == "" {
		return "", nil
	}
	return g.confirmed()
}

// readToken takes the token from the file that was named.
func (g *globals) readToken() error {
	if g.TokenFile == "" {
		return nil
	}
	b, err := os.ReadFile(g.TokenFile)
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "read the token")
	}
	g.Token, g.TokenFile = textfile.Value(b), ""
	return nil
}

// confirmed is the server that was found for those who named none.
func (g *globals) confirmed() (string, error) {
	at, name, err := g.lookAround()
	if err == nil {
		err = g.consent(at, name)
	}
	return at, err
}

// consent asks whether a server that was only found may have the token: whoever
// listens there would get it.
func (g *globals) consent(at, name string) error {
	// Without the token, to see whether anybody is there at all.
	probe := client.Dial(at, "", "")
	if g.CA != "" {
		probe.Trust(g.CA)
	}
	resp, err := client.Send(g.ctx, probe, apiv1.Healthz, "", api.Empty{}, nil, nil)
	if err != nil {
		return err
	}
	resp.Body.Close()
	if slices.Contains(trusted(), at) {
		return nil
	}
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		return fsapi.Errorf(fsapi.Unauthorized, "no server was named, and the token is not sent to a discovered one: if you trust %s, give --server %s or set STRAKE_SERVER", name, at)
	}
	fmt.Fprintf(os.Stderr, "strake: no server was named. Send the token to %s, now and later? [y/N] ", printable(name))
	answer, _ := bufio.NewReader(os.Stdin).ReadString('\n') // none is no
	if a := strings.ToLower(strings.TrimSpace(answer)); a != "y" && a != "yes" {
		return fsapi.Errorf(fsapi.Unauthorized, "no server was named: give --server")
	}
	return trust(at)
}

// lookAround finds a server: the only one that announces itself, or this machine's.
func (g *globals) lookAround() (at, name string, err error) {
	local := "the server at " + localServer
	if os.Getenv("STRAKE_DISCOVER") == "off" {
		return localServer, local, nil
	}
	list, err := discovery.Find(g.ctx, lookFor)
	switch {
	case err != nil || len(list) == 0:
		return localServer, local, nil
	case len(list) == 1:
		return list[0].URL(), list[0].Name + " at " + list[0].URL(), nil
	}
	var names []string
	for _, s := range list {
		names = append(names, s.Name+" at "+s.URL())
	}
	return "", "", fsapi.Errorf(fsapi.Invalid, "several servers were found (%s): name one with --server", strings.Join(names, ", "))
}

// trustFile lists the servers that were confirmed, one a line.
func trustFile() (string, error) {
	dir, err := os.UserConfigDir()
	return filepath.Join(dir, "strake", "servers"), err
}

func trusted() []string {
	name, err := trustFile()
	if err != nil {
		return nil
	}
	b, _ := os.ReadFile(name) // none is none
	return strings.Fields(string(textfile.Decode(b)))
}

func trust(server string) error {
	name, err := trustFile()
	if err != nil {
		return nil //nolint:nilerr // it is asked again
	}
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	if _, err := fmt.Fprintln(f, server); err != nil {
		f.Close()
		return err
	}
	return f.Close()
}

// withCheck adds to the error of a command whose outcome is unknown how to find that out.
func withCheck(command *kong.Node, err error) error {
	if command == nil || !errors.Is(err, client.ErrUnknownOutcome) {
		return err
	}
	check := "status"
	if command.Group != nil && command.Group.Key == "files" {
		check = "ls -l"
	}
	for _, sibling := range command.Parent.Children {
		if command.Parent.Parent != nil && slices.Contains([]string{"list", "show", "get", "status"}, sibling.Name) {
			check = command.Parent.Name + " " + sibling.Name
			break
		}
	}
	return fmt.Errorf("%w: check with 'strake %s', and repeat it if needed", err, check)
}
