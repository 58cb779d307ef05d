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

// localServer is the address to try if no server was named or discovered.
const localServer = "http://127.0.0.1:7420"

// discoveryTimeout is how long a command searches the network if no server was named.
const discoveryTimeout = 1500 * time.Millisecond

// client returns the client for this invocation's server, and creates it on first use.
func (g *globals) client() *client.Client {
	if g.cachedClient == nil {
		g.cachedClient = g.dial()
		client.ReportWaits(g.cachedClient, func(w *api.Waiting) {
			fmt.Fprintf(os.Stderr,
				"strake: the server is waiting for storage: %s\nThis command continues when it is back. Press Ctrl-C to give up.\n",
				w.Reason)
		})
	}
	return g.cachedClient
}

// dial chooses the server, in this order: the one that --server names, the one on the data directory, and the one
// that 'strake connect' has saved. With a token but no server, it searches the network, and sends the token only
// to a server that the user has confirmed. After an error it returns a client whose requests all fail with that
// error.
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
			if at, err = g.discoverTrusted(); err != nil {
				return client.Refused(err)
			}
		}
	}
	if at == "" && !hasServer {
		return client.Refused(fsapi.Errorf(fsapi.Invalid, "name the server: give --server URL, or set STRAKE_SERVER; or join one with 'strake connect CODE'"))
	}
	c := client.Dial(at, g.Token, data)
	c.EnableRetries()
	if g.CA != "" && at != "" {
		c.Trust(g.CA)
	}
	return c
}

// remoteServer returns the address to mount from: --server, or a discovered server if there is a token and no
// local socket. It returns "" for the server on the data directory.
func (g *globals) remoteServer() (string, error) {
	if err := g.readToken(); err != nil || g.Server != "" {
		return g.Server, err
	}
	if _, err := os.Stat(client.Socket(g.Data)); err == nil || g.Token == "" {
		return "", nil
	}
	return g.discoverTrusted()
}

// readToken loads --token-file into g.Token, once.
func (g *globals) readToken() error {
	if g.TokenFile == "" {
		return nil
	}
	b, err := textfile.Read(g.TokenFile)
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "read the token")
	}
	g.Token, g.TokenFile = textfile.Value(b), ""
	return nil
}

// discoverTrusted discovers a server, and returns its address if the user trusts it.
func (g *globals) discoverTrusted() (string, error) {
	at, name, err := g.discoverServer()
	if err == nil {
		err = g.confirmServer(at, name)
	}
	return at, err
}

// confirmServer asks whether the token may be sent to a discovered server, since any machine can announce itself.
// It remembers a yes in trustFile.
func (g *globals) confirmServer(at, name string) error {
	// Check that the server is reachable, without sending the token.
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
		return fsapi.Errorf(fsapi.Unauthorized,
			"no server was named, and the token is not sent to a discovered one: if you trust %s, give --server %s or set STRAKE_SERVER",
			name, at)
	}
	fmt.Fprintf(os.Stderr, "strake: no server was named. Send the token to %s, now and later? [y/N] ", printable(name))
	answer, _ := bufio.NewReader(os.Stdin).ReadString('\n') // a read error counts as no
	if a := strings.ToLower(strings.TrimSpace(answer)); a != "y" && a != "yes" {
		return fsapi.Errorf(fsapi.Unauthorized, "no server was named: give --server")
	}
	return trust(at)
}

// discoverServer returns the server that announces itself on the network, or localServer if none does. It fails if
// there are several.
func (g *globals) discoverServer() (at, name string, err error) {
	local := "the server at " + localServer
	if os.Getenv("STRAKE_DISCOVER") == "off" {
		return localServer, local, nil
	}
	list, err := discovery.Find(g.ctx, discoveryTimeout)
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

// trustFile returns the path of the file that lists the confirmed servers, one per line.
func trustFile() (string, error) {
	dir, err := os.UserConfigDir()
	return filepath.Join(dir, "strake", "servers"), err
}

func trusted() []string {
	name, err := trustFile()
	if err != nil {
		return nil
	}
	b, _ := textfile.Read(name) // an unreadable file trusts no server
	return strings.Fields(string(textfile.Decode(b)))
}

func trust(server string) error {
	name, err := trustFile()
	if err != nil {
		return nil // the user is asked again next time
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

// withOutcomeHint extends client.ErrUnknownOutcome with a command that shows whether the change was made.
func withOutcomeHint(command *kong.Node, err error) error {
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
