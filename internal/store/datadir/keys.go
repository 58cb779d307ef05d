package datadir

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/keyring/kms"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/shell"
)

// Open locks the data directory, opens or creates the keyring, and repairs the vital files. CloseLayers releases
// what it has opened.
func (n *Node) Open(ctx context.Context, mode Mode) error {
	// A voter does not wait: it would be a leader that serves nobody, while another may have the password.
	if err := prepareProtected(ctx, n, !mode.IsTool() && !n.Held); err != nil {
		return err
	}
	if err := n.openDir(ctx, mode); err != nil {
		return err
	}
	if err := n.openKeys(ctx); err != nil || n.Held { // the holder of the lock has done the rest
		return err
	}
	RepairFiles(n) // only now is it known that the chosen copies belong together
	if !mode.IsTool() {
		EraseMovedPassword(n)
	}
	return nil
}

// openKeys opens the keyring, or creates it. The keys that wrap a new keyring are durable before any data is
// encrypted.
func (n *Node) openKeys(ctx context.Context) error {
	made, err := n.Dir.Exists(n.FS)
	if err != nil {
		return err
	}
	if made {
		n.Keys, err = n.Unlock(ctx)
	} else {
		n.Keys, err = n.newKeyring(ctx)
	}
	if err != nil {
		return err
	}
	n.OnClose(n.Keys.Close)
	if n.Config.Engine.Shared() {
		return n.settleCache()
	}
	return nil
}

func (n *Node) newKeyring(ctx context.Context) (*keyring.Keyring, error) {
	if n.Config.Group != 0 {
		return newGroupKeyring(ctx, n)
	}
	var keks []keyring.KEK
	for _, name := range n.Config.Keys.Names() {
		kek, err := n.FreshKEK(name, "")
		if err != nil {
			return nil, err
		}
		keks = append(keks, kek)
	}
	format := keyring.Format15
	if !AllowsFormat(n, format) {
		format = keyring.Format14
	}
	return keyring.CreateInFormat(ctx, n.KeyFS, n.Dir.Keyring(), format, keks...)
}

// AllowsFormat reports whether the configuration lets the store be raised to a format.
func AllowsFormat(n *Node, f keyring.Format) bool {
	limit := n.Config.Data.MaxFormat
	return limit == 0 || int(f) <= limit
}

// FreshKEK returns a key-encryption key (KEK) to wrap the keyring with. name is "password", "file" or the name
// of a key service. text is the password; if it is empty, the configured one is used, or else one is generated.
// A missing key file is created.
func (n *Node) FreshKEK(name, text string) (keyring.KEK, error) {
	switch {
	case name == keyring.KindFile.String():
		if n.Config.Keys.File == "" {
			return nil, fsapi.Errorf(fsapi.Invalid, "keys.file is not set in the configuration: it says where the key file is")
		}
		_, err := keyring.EnsureKeyFile(n.FS, n.Config.Keys.File)
		return keyring.KeyFile(n.FS, n.Config.Keys.File), err
	case name != keyring.KindPassword.String():
		return n.kmsKEK(name)
	case text != "":
		return keyring.Password([]byte(text), keyring.DefaultParams), nil
	}
	given, err := n.GivenPassword()
	if err != nil {
		return nil, err
	}
	if given == nil && n.Dir.Locked() { // nobody could type a generated password after the next boot
		if err := n.Dir.Unprotect(n.FS); err != nil {
			return nil, err
		}
	}
	if given == nil {
		at := PasswordDir(n)
		if at.Locked() { // that is up to group 0
			at = n.Dir
		}
		var generated bool // a file that was there already may hold a person's password
		if given, generated, err = keyring.EnsurePasswordFile(n.FS, at.Password()); generated {
			return keyring.Password(given, keyring.GeneratedParams()), nil
		}
	}
	return keyring.Password(given, keyring.DefaultParams), err
}

// kmsKEK returns the KEK of the configured key service with that name.
func (n *Node) kmsKEK(name string) (keyring.KEK, error) {
	i := slices.IndexFunc(n.Config.KMS, func(k config.KMS) bool { return k.Name == name })
	if i < 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "%q is neither password nor file nor the name of a [[kms]] in the configuration. "+
			"If you have just added it, restart the server", name)
	}
	w, err := n.kms(&n.Config.KMS[i])
	if err != nil {
		return nil, err
	}
	return keyring.External(w), nil
}

func (n *Node) kms(c *config.KMS) (keyring.Wrapper, error) {
	return kms.New(kms.Options{
		Name: c.Name, Provider: c.Provider, Address: c.Address, Key: c.Key, CAFile: c.CAFile, Mount: c.Mount, Namespace: c.Namespace,
		TokenFile: c.TokenFile, RoleID: c.RoleID, SecretIDFile: c.SecretIDFile,
		Region: c.Region, CredentialsFile: c.CredentialsFile, Profile: c.Profile, FS: n.FS, Clock: n.Clock,
	})
}

// Unlock opens the existing keyring. It tries the local key file and password first, and then the key services,
// which it retries for keys.wait while they are unreachable.
func (n *Node) Unlock(ctx context.Context) (*keyring.Keyring, error) {
	return unlock(n, func(keks []keyring.KEK) (*keyring.Keyring, error) {
		return keyring.OpenWith(ctx, n.KeyFS, n.Dir.Keyring(), keks...)
	})
}

// UnlockCopy is Node.Unlock for a wrapped keyring that stays in memory.
func UnlockCopy(ctx context.Context, n *Node, data []byte) (*keyring.Keyring, error) {
	return unlock(n, func(keks []keyring.KEK) (*keyring.Keyring, error) { return keyring.ParseWith(ctx, data, keks...) })
}

func unlock(n *Node, open func([]keyring.KEK) (*keyring.Keyring, error)) (*keyring.Keyring, error) {
	keks, err := n.KEKs(func(w keyring.Wrapper) keyring.Wrapper {
		return keyring.WithRetry(w, n.Clock, n.Config.Keys.Wait, func(err error, pause time.Duration) {
			n.Log.Warn("waiting for a key that opens the keyring", "kms", w.Identity().Name, "again_in", pause, "err", err)
		})
	})
	var keys *keyring.Keyring
	if err == nil {
		keys, err = open(keks)
	}
	if kind := fsapi.KindOf(err); err != nil && (kind == fsapi.Unauthorized || kind == fsapi.NotExist || kind == fsapi.Invalid) {
		err = fsapi.Errorf(kind, "%w. %s", err, kitAdvice(n))
	}
	return keys, err
}

// kitAdvice is the next step for a store whose password or key is lost.
func kitAdvice(n *Node) string {
	if _, err := n.FS.Stat(n.Dir.Voter()); err == nil {
		return "If no voter has the password any more, stop all nodes and run 'strake recover KIT --data NEW' with your recovery kit"
	}
	return "If the password is lost, your recovery kit sets a new one: strake recover KIT --data " + shell.Quote(n.Dir.First().Path)
}

// KEKs returns the key-encryption keys to try on the keyring, in order. It applies decorate to each key service.
func (n *Node) KEKs(decorate func(keyring.Wrapper) keyring.Wrapper) ([]keyring.KEK, error) {
	keks, err := wrappingKEKs(n, passwords(n), decorate)
	if err == nil && n.Config.Group != 0 {
		keks = withMaster(n, keks)
	}
	return keks, err
}

// passwords returns the passwords to try if the configuration gives none: saved ones, or else a prompt.
func passwords(n *Node) []keyring.KEK {
	shared := nodePasswords(n)
	if _, err := n.FS.Stat(n.Dir.Password()); errors.Is(err, os.ErrNotExist) && len(shared) > 0 {
		return shared
	} else if errors.Is(err, os.ErrNotExist) && n.PasswordPrompt != nil {
		return []keyring.KEK{n.PasswordPrompt}
	}
	return append([]keyring.KEK{keyring.PasswordFile(n.FS, n.Dir.Password(), n.KeyCache)}, shared...)
}

// wrappingKEKs returns the key file, the password and the key services, in that order. saved stands in for the
// password unless one is configured.
func wrappingKEKs(n *Node, saved []keyring.KEK, decorate func(keyring.Wrapper) keyring.Wrapper) ([]keyring.KEK, error) {
	var keks []keyring.KEK
	if n.Config.Keys.File != "" {
		keks = append(keks, keyring.KeyFile(n.FS, n.Config.Keys.File))
	}
	given, err := n.GivenPassword()
	if err != nil {
		return nil, err
	}
	if given != nil {
		saved = []keyring.KEK{n.KeyCache.Password(given)}
	}
	keks = append(keks, saved...)
	for i := range n.Config.KMS {
		w, err := n.kms(&n.Config.KMS[i])
		if err != nil {
			return nil, err
		}
		keks = append(keks, keyring.External(decorate(w)))
	}
	return keks, nil
}

// GivenPassword returns the password from the configured file or environment variable, or nil if neither is set.
func (n *Node) GivenPassword() ([]byte, error) {
	env := n.Config.Data.PasswordEnv
	if n.Config.Data.PasswordFile == "" && (env == "" || os.Getenv(env) == "") {
		return nil, nil
	}
	return keyring.PasswordFrom(keyring.Sources{FS: n.Dir.FS(), File: n.Config.Data.PasswordFile, Env: env})
}

// AskPassword returns a function that prompts for the store's password without echo, or nil if in is not a
// terminal. in and out are usually os.Stdin and os.Stderr.
func AskPassword(in *os.File, out io.Writer) func() ([]byte, error) {
	ask := keyring.Terminal(in, out)
	if ask == nil {
		return nil
	}
	return func() ([]byte, error) {
		return keyring.PasswordFrom(keyring.Sources{Prompt: ask, Question: "password of the store"})
	}
}

// RenewKeys reloads the keyring from the bucket if that has a newer generation. The writer uploads each key
// before using it, so a follower finds every key that it needs there.
func (n *Node) RenewKeys() error {
	data, err := n.Shared.Load()
	var generation uint64
	if err == nil {
		generation, err = keyring.Generation(data)
	}
	if err == nil && generation <= n.Keys.Generation() {
		return nil
	}
	if err == nil {
		err = osfs.ReplaceFile(n.FS, n.Dir.Keyring(), data, 0o600)
	}
	if err != nil {
		n.Log.Error("the keyring in the bucket cannot be read again", "err", err)
		return err
	}
	next, err := n.Unlock(n.Shared.ctx)
	if err != nil {
		n.Log.Error("the keyring in the bucket can no longer be opened: restart this server with a password or key that opens it", "err", err)
		return err
	}
	n.Keys.Adopt(next)
	return nil
}
