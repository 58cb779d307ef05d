package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
)

type keyCmd struct {
	inGroup
	Passwd  keyPasswdCmd  `cmd:"" help:"Change the password that wraps the keys."`
	Protect keyProtectCmd `cmd:"" help:"Protect against theft: set a password that is on no disk, and that you give after each boot."`
	Unlock  keyUnlockCmd  `cmd:"" help:"Give a protected store its password after a boot."`
	List    keyListCmd    `cmd:"" help:"List the versions of data keys, and what opens the keyring."`
	Wrap    keyWrapCmd    `cmd:"" help:"Add a way to open the keyring (a password, a key file or a KMS), or wrap it again."`
	Unwrap  keyUnwrapCmd  `cmd:"" help:"Remove a way to open the keyring."`
	Rotate  keyRotateCmd  `cmd:"" help:"Create a new data key for a volume; its data is re-encrypted in the background."`
}

type keyPasswdCmd struct {
	OldFile string `help:"File with the old password (default: ask; with a generated password: the file it is in)." type:"existingfile"`
	NewFile string `help:"File with the new password (default: ask)." type:"existingfile"`
}

func (c *keyPasswdCmd) Run(g *globals) error {
	// This file exists only for a password that the server keeps itself.
	generated := filepath.Join(g.Data, "password")
	if c.OldFile == "" && g.Server == "" {
		c.OldFile = generatedPassword(g.Data)
	}
	old, err := readExactPassword(c.OldFile, "Old password: ", "--old-file")
	if err != nil {
		return err
	}
	fresh, err := newPassword(c.NewFile)
	if err != nil {
		return err
	}
	if _, err := client.Invoke(g.ctx, g.client(), apiv1.SetKeyringPassword, api.Passwd{Old: old, New: fresh}); err != nil {
		return err
	}
	g.noteShared("the keys")
	b, err := textfile.Read(generated)
	fileUpdated := err == nil && string(textfile.TrimEnd(textfile.Decode(b))) == string(textfile.TrimEnd([]byte(fresh)))
	if fileUpdated && g.Server == "" {
		return g.out.done(api.Empty{}, "the password was changed, in %s, too: keep a new copy of that file elsewhere", generated)
	}
	if keys, err := client.Invoke(g.ctx, g.client(), apiv1.ListKeys, api.Empty{}); err == nil && keys.Password == api.PasswordInMemory {
		return g.out.done(api.Empty{}, "the password was changed: give the new one after the next boot, and renew a copy that systemd keeps")
	}
	return g.out.done(api.Empty{}, "the password was changed: put the new one where the server gets it at its next start "+
		"(--password-file, data.password_file or STRAKE_PASSWORD)")
}

// passwordOnDisk is the warning for a store that does not use 'strake key protect'.
const passwordOnDisk = "The password lies in clear in the data directory, so whoever steals the machine can read all files.\n" +
	"'strake key protect' sets one that you give after each boot instead."

type keyProtectCmd struct {
	NewFile string `help:"File with the new password (default: ask)." type:"existingfile" xor:"off"`
	Off     bool   `help:"Store the password in the data directory again, so that the server starts unattended." xor:"off"`
}

func (c *keyProtectCmd) Run(g *globals) (err error) {
	req := api.KeyProtect{Off: c.Off}
	if !c.Off {
		if req.New, err = newPassword(c.NewFile); err != nil {
			return err
		}
	}
	if _, err := client.Invoke(g.ctx, g.client(), apiv1.ProtectKeyring, req); err != nil {
		return err
	}
	g.noteShared("the keys")
	if c.Off {
		return g.out.done(api.Empty{}, "the password is in the data directory again: whoever steals the machine can read all files")
	}
	return g.out.done(api.Empty{}, "the old password is erased, and the new one is kept in memory only.\n"+
		"After each boot the server waits for 'strake key unlock'. Without the password or a recovery kit ('strake kit'), all data is lost.\n"+
		"A thief can still read the names and sizes of files: see docs/guides/keys.md")
}

type keyUnlockCmd struct {
	PasswordFile string `help:"File with the password (default: ask)." type:"existingfile"`
}

// newPassword reads a new password from a file, or prompts for it twice.
func newPassword(file string) (string, error) {
	fresh, err := readExactPassword(file, "New password: ", "--new-file")
	if err != nil || file != "" {
		warnOfInvisible(file, fresh)
		return fresh, err
	}
	again, err := readPassword("", "New password again: ", "--new-file")
	if err == nil && again != fresh {
		err = fsapi.Errorf(fsapi.Invalid, "the two new passwords differ: nothing was changed")
	}
	return fresh, err
}

// readPassword is readExactPassword without the blanks at the end of a file, which nobody sees there or would type.
func readPassword(file, prompt, flag string) (string, error) {
	exact, err := readExactPassword(file, prompt, flag)
	warnOfInvisible(file, exact)
	trimmed := string(textfile.TrimEnd([]byte(exact)))
	if file == "" || trimmed == exact || trimmed == "" {
		return exact, err
	}
	printWarning("the white space at the end of " + file + " is not taken as part of the secret")
	return trimmed, nil
}

// warnOfInvisible warns if the secret in a file has a character inside it that a person would not see, and so not type.
func warnOfInvisible(file, secret string) {
	for _, r := range string(textfile.TrimEnd([]byte(secret))) {
		if file != "" && !unicode.IsPrint(r) {
			printWarning(fmt.Sprintf("%s has the invisible character %U, which counts as part of the secret", file, r))
			return
		}
	}
}

// readExactPassword reads a password from file, or prompts for it if file is empty. Without a terminal it returns an
// error that suggests flag. It is for passwords that the server trims itself, after trying them as they are.
func readExactPassword(file, prompt, flag string) (string, error) {
	if file != "" {
		b, err := textfile.Read(file)
		if err != nil {
			return "", err
		}
		if b = textfile.Decode(b); !utf8.Valid(b) {
			return "", fsapi.Errorf(fsapi.Invalid, "the password in %s is not valid UTF-8: save the file in that encoding", file)
		}
		return strings.TrimRight(string(b), "\r\n"), nil
	}
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		return "", fsapi.Errorf(fsapi.Invalid, "there is no terminal to ask for a password: name a file that holds it with %s", flag)
	}
	fmt.Fprint(os.Stderr, prompt)
	b, err := term.ReadPassword(int(os.Stdin.Fd()))
	fmt.Fprintln(os.Stderr)
	return string(b), err
}

type keyListCmd struct{}

func (c *keyListCmd) Run(g *globals) error {
	return report(g, apiv1.ListKeys, api.Empty{}, printKeys)
}

func printKeys(w io.Writer, l api.Keys) {
	var t [][]any
	for _, k := range l.Keys {
		if k.Volume == "" {
			k.Volume = "(deleted)"
		}
		t = append(t, []any{k.Volume, k.Version, k.Cipher, when(k.Created), keyState(k, l.Reencrypt)})
	}
	rows(w, []any{"VOLUME", "VERSION", "CIPHER", "CREATED", ""}, t)
	for _, r := range l.Reencrypt {
		fmt.Fprintf(w, "\n%s is being re-encrypted for version %d: %s, %s of %s checked, %s encrypted\n",
			r.Volume, r.To, r.Phase, size(r.Done), size(r.Total), size(r.Moved))
		if r.BlockedBy != "" {
			fmt.Fprintf(w, "old versions are needed by: %s\n", r.BlockedBy)
		}
	}
	t = nil
	for _, k := range l.Wrappings {
		t = append(t, []any{k.Name, k.Kind, strings.TrimSpace(k.Provider + " " + k.Key), when(k.Created), k.ID})
	}
	fmt.Fprintln(w)
	rows(w, []any{"OPENED BY", "KIND", "KEY", "SINCE", "ID"}, t)
	switch l.Password {
	case api.PasswordOnDisk:
		fmt.Fprintln(w, "\n"+passwordOnDisk)
	case api.PasswordInMemory:
		fmt.Fprintln(w, "\nThe store is protected: its password is on no disk.")
	}
}

// keyState describes whether a key version is current, still in use, or about to be dropped.
func keyState(k api.Key, rs []api.Rekeying) string {
	if k.Current {
		return "current"
	}
	for _, r := range rs {
		if r.Volume == k.Volume && r.Phase == "waiting" {
			return "old, waits to be dropped"
		}
	}
	return "old, in use"
}

type keyWrapCmd struct {
	Name    string `arg:"" help:"password, file (keys.file in the configuration), or the name of a [[kms]] in the configuration."`
	NewFile string `help:"With password: file that holds it (default: ask)." type:"existingfile"`
}

func (c *keyWrapCmd) Run(g *globals) error {
	req := api.KeyWrap{Name: c.Name}
	if c.Name == "password" {
		var err error
		if req.Password, err = newPassword(c.NewFile); err != nil {
			return err
		}
	}
	var before string
	if c.Name == "file" {
		before = keyFileFingerprint(g)
	}
	err := change(g, apiv1.WrapKeyring, req, c.Name, "%s opens the keyring from now on")
	if err != nil {
		return err
	}
	g.noteShared("the keys")
	if before != "" && keyFileFingerprint(g) != before {
		printWarning("the key file was missing or changed, so your copies of the earlier one no longer open the keyring. " +
			"Copy the new file, or put the earlier one back and repeat this command")
	}
	return nil
}

// keyFileFingerprint identifies the key file that wraps the keyring. It returns "" if there is none, or after an error.
func keyFileFingerprint(g *globals) string {
	keys, _ := client.Invoke(g.ctx, g.client(), apiv1.ListKeys, api.Empty{}) // it serves only a warning
	for _, w := range keys.Wrappings {
		if w.Kind == "file" {
			return w.Key
		}
	}
	return ""
}

type keyUnwrapCmd struct {
	Name string `arg:"" help:"Name of the wrapping, as strake key list shows it."`
}

func (c *keyUnwrapCmd) Run(g *globals) error {
	err := change(g, apiv1.UnwrapKeyring, api.Named{Name: c.Name}, c.Name, "%s no longer opens the keyring")
	if err == nil {
		g.noteShared("the keys")
	}
	return err
}

type keyRotateCmd struct {
	Volume string `arg:"" optional:"" help:"Volume (default: the default one)."`
	Prune  bool   `help:"Make no new key: drop the old ones, if nothing needs them any more."`
	Now    bool   `help:"With --prune: re-encrypt everything now, without the usual delays."`
	Yes    bool   `short:"y" help:"Do not ask on a terminal before a re-encryption that downloads from a bucket. The warning is still printed."`
}

func (c *keyRotateCmd) Run(g *globals) error {
	if c.Now && !c.Prune {
		return fsapi.Errorf(fsapi.Invalid, "--now goes with --prune, which makes no new key")
	}
	r, err := postConfirmed(g, yesFlag{Yes: c.Yes}, apiv1.RotateKey, api.KeyRotate{Volume: c.Volume, Prune: c.Prune, SkipDelay: c.Now})
	if err != nil {
		return err
	}
	if c.Prune {
		return g.out.done(r, "dropped %d old keys of %s; version %d is the only one", len(r.Dropped), r.Volume, r.Version)
	}
	return g.out.done(r, "version %d of %s's key is current; older data is re-encrypted in the background (strake key list)", r.Version, r.Volume)
}

type tokenCmd struct {
	Create tokenCreateCmd `cmd:"" help:"Create a token; it is shown once."`
	List   tokenListCmd   `cmd:"" help:"List tokens."`
	Remove tokenRemoveCmd `cmd:"" help:"Remove a token, and end its mounts, transfers and links."`
}

type tokenCreateCmd struct {
	Name string `arg:"" help:"Name of the token."`
	Role string `help:"read, write or admin." default:"write" enum:"read,write,admin"`

	Volume []string `help:"Restrict the token to this volume; may be given several times. It then has no access to the rest of the server (default: all volumes, and the server)." short:"V" placeholder:"VOLUME" sep:"none"`
	Path   string   `in:"volume,echo" help:"Restrict the token to this directory of one volume. It follows the directory through renames." placeholder:"DIR"`
}

func (c *tokenCreateCmd) Run(g *globals) error {
	t, err := client.Invoke(g.ctx, g.client(), apiv1.CreateToken, api.TokenCreate{Name: c.Name, Role: c.Role, Volumes: c.Volume, Path: c.Path})
	if err != nil {
		return err
	}
	return g.out.done(t, "%s", t.Secret)
}

type tokenListCmd struct{}

func (c *tokenListCmd) Run(g *globals) error {
	return report(g, apiv1.ListTokens, api.Empty{}, func(w io.Writer, l api.Tokens) {
		var t [][]any
		for _, k := range l.Tokens {
			volumes := "all"
			if len(k.Volumes) > 0 {
				volumes = strings.Join(k.Volumes, ", ")
			}
			if k.Path != "" {
				volumes += ":" + k.Path
			}
			if k.PathDeleted {
				volumes += " (deleted)"
			}
			t = append(t, []any{k.Name, k.Role, when(k.Created), volumes})
		}
		rows(w, []any{"TOKEN", "ROLE", "CREATED", "VOLUMES"}, t)
	})
}

type tokenRemoveCmd struct {
	Name string `arg:"" help:"Name of the token."`
	keepFlag
}

func (c *tokenRemoveCmd) Run(g *globals) error {
	return c.revoke(g, apiv1.DeleteToken, api.MadeWithReq{Token: c.Name}, "token %s is revoked")
}
