package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
)

// A voter opens the store only when it has won a term, and so would notice too late that it cannot. It therefore tries what
// that needs on its own machine whenever the leader asks, so that status promises no failover that would fail (D16).
// A dry run writes nothing. Each metadata group has its own.

// keyTrialTimeout bounds one attempt to open the keyring, which may call a key service.
const keyTrialTimeout = 8 * time.Second

// keyTrial is the last attempt to open the keyring.
type keyTrial struct {
	files string // see keyFiles
	at    time.Time
	err   error
}

// dryRun tries what the start of a term needs.
func dryRun(ctx context.Context, l *Agent) (out peer.DryRun) {
	if err := tryKeys(ctx, l); err != nil {
		out.CannotLead = problem.OneLine(err)
	} else if err := tryAuditLog(&l.Node); err != nil {
		out.CannotLead = problem.OneLine(err)
	}
	if l.Config.Group == 0 {
		if err := l.Settings.CheckFilesInUse(); err != nil {
			out.BadFiles = strings.Split(err.Error(), "\n")
		}
	}
	return out
}

// tryKeys opens the keyring. That costs much memory, or a billed request, so a result holds until one of the files changes. A
// failure is also tried again after leader.KeysRetry.
func tryKeys(ctx context.Context, l *Agent) error {
	l.voterMu.Lock()
	defer l.voterMu.Unlock()
	files, last := keyFiles(&l.Node), &l.keyTrial
	if files == last.files && (last.err == nil || time.Since(last.at) < leader.KeysRetry) {
		return last.err
	}
	data, _ := osfs.ReadFile(l.FS, l.Dir.Keyring())
	if _, err := keyring.Generation(data); err != nil {
		return nil // a new leader takes the keyring from the log
	}
	limited, cancel := context.WithTimeout(ctx, keyTrialTimeout)
	defer cancel()
	err := datadir.CheckKeyring(limited, &l.Node, data)
	if ctx.Err() != nil || l.Config.Group != 0 && errors.Is(err, fsapi.NoDevice) { // the keys of group 0 are on their way
		return last.err
	}
	*last = keyTrial{files, time.Now(), fsapi.Wrap(fsapi.KindOf(err), err, "it cannot open the keys")}
	return last.err
}

// keyFiles returns a text that changes with the files that open the keyring.
func keyFiles(n *datadir.Node) string {
	c := &n.Config
	paths := []string{n.Dir.Keyring(), datadir.PasswordDir(n).Password(), c.Data.PasswordFile, c.Keys.File}
	for i := range c.KMS {
		k := &c.KMS[i]
		paths = append(paths, k.CAFile, k.TokenFile, k.SecretIDFile, k.CredentialsFile)
	}
	var text strings.Builder
	for _, path := range paths {
		if st, err := n.FS.Stat(path); err == nil {
			fmt.Fprint(&text, st.Size(), st.ModTime().UnixNano(), st.Mode())
		}
		text.WriteByte('\n')
	}
	return text.String()
}

// tryAuditLog opens the audit log for writing, without which a server does not start.
func tryAuditLog(n *datadir.Node) error {
	if n.Config.Group != 0 || n.Config.Users.Audit == "off" {
		return nil
	}
	f, err := n.FS.OpenFile(n.Dir.Audit(), os.O_WRONLY|os.O_APPEND, 0)
	if err == nil {
		return f.Close()
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return fsapi.Wrap(fsapi.IO, err, "it cannot open its audit log")
}
