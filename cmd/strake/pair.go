package main

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"golang.org/x/term"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
)

type pairCmd struct {
	User string `arg:"" optional:"" help:"User whose files the computer gets (default: you; on the server, the first person at a terminal, and admin in a script)."`
}

// deviceUser chooses the user of a new device. A result of "" leaves the choice to the server, which takes the
// calling user, or admin for a token. On a terminal, the first person who was created is chosen instead of admin.
// how is the text that precedes a user's name on the command line, for the hint.
func deviceUser(g *globals, named, how string) string {
	if named != "" {
		return named
	}
	if me, err := client.Invoke(g.ctx, g.client(), apiv1.Me, api.Empty{}); err != nil || me.User != "" {
		return "" // the request for the device reports an error
	}
	all, _ := client.Invoke(g.ctx, g.client(), apiv1.ListUsers, api.Empty{}) // as above
	people := slices.DeleteFunc(all.Users, func(u api.User) bool { return u.HomeDir == "" || u.Disabled || u.Name == firstUser })
	if len(people) == 0 {
		return ""
	}
	first := slices.MinFunc(people, func(a, b api.User) int { return a.Created.Compare(b.Created) }).Name
	if _, ok := g.out.w.(terminal); ok && term.IsTerminal(int(os.Stdin.Fd())) {
		inert.Fprintf(os.Stderr, "strake: this is for %s. For somebody else, add %sNAME\n", first, how)
		return first
	}
	inert.Fprintf(os.Stderr, "strake: warning: no user was named, so the device acts as %s and can change all files and settings. "+
		"For a person's device, add their name: %s%s\n", firstUser, how, first)
	return ""
}

func (c *pairCmd) Run(g *globals) error {
	return report(g, apiv1.CreatePairingCode, api.PairingCreate{User: deviceUser(g, c.User, "")}, func(w io.Writer, p api.PairingCode) {
		inert.Fprintf(w, "To connect a computer as %s, run this on it:\n\n    %s\n\n", p.User, p.Command)
		fmt.Fprintf(w, "The code works once, until %s.\n", p.Expires.Local().Format("15:04"))
		if strings.HasSuffix(p.Command, p.Code) {
			inert.Fprintf(w, "If the computer does not find the server, add its address after the code: %s\n", p.Address)
		}
		if p.Warning != "" {
			fmt.Fprintln(w, p.Warning)
		}
	})
}

type appPasswordCmd struct {
	Device    string `arg:"" name:"name" help:"Name of the phone or computer, as 'strake client list' will show it."`
	User      string `help:"User whose files it gets (default: as for strake pair)." placeholder:"NAME"`
	AllRights bool   `help:"It may also make links and shares, and administer if its user may (default: it reaches files only)."`
}

const webdavSteps = `
Finder:    Go, Connect to Server; enter the address, then the user and the password
Explorer:  This PC, Map network drive; enter the address as the folder, then the user and the password
Phone:     in an app that speaks WebDAV, add a server with these three values
`

func (c *appPasswordCmd) Run(g *globals) error {
	return report(g, apiv1.CreateAppPassword, api.AppPasswordCreate{
		User: deviceUser(g, c.User, "--user "), Name: c.Device, AllRights: c.AllRights,
	}, func(w io.Writer, p api.AppPassword) {
		if _, ok := w.(terminal); ok {
			printQR(g.out.raw, p.QR)
		}
		inert.Fprintf(w, "address   %s\nuser      %s\npassword  %s (shown once)\n", p.Address, p.Device.User, p.Password)
		if p.Authority != "" {
			inert.Fprintf(w,
				"\nFirst install the server's certificate authority on the device, from %s\nIts SHA-256 fingerprint is %s\n",
				p.Authority, p.Fingerprint)
		}
		fmt.Fprint(w, webdavSteps)
		if p.Warning != "" {
			fmt.Fprintln(w, "\n"+p.Warning)
		}
	})
}

// printQR draws a QR code with two rows of modules per line, black on white whatever the terminal's colours.
func printQR(w io.Writer, code api.QRCode) {
	const margin = 4 // modules, as scanners expect
	dark := func(x, y int) int {
		if y >= 0 && y < len(code) && x >= 0 && x < len(code[y]) && code[y][x] == '1' {
			return 1
		}
		return 0
	}
	blocks := []rune(" ▀▄█")
	for y := -margin; y < len(code)+margin; y += 2 {
		var line []rune
		for x := -margin; x < len(code)+margin; x++ {
			line = append(line, blocks[dark(x, y)+2*dark(x, y+1)])
		}
		fmt.Fprintf(w, "\033[30;107m%s\033[0m\n", string(line))
	}
}
