package samba

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// mountsDir contains the mount points of all accounts.
const mountsDir = "/run/strake-samba"

// These lines delimit the block that this package manages in a file. Text outside the block is never changed.
const (
	beginMark = "# BEGIN strake samba: 'strake samba enable' replaces these lines, 'strake samba disable' removes them\n"
	endMark   = "# END strake samba\n"
)

// commonText holds the parameters of both shares. It also pins defaults that the owner's [global] section could
// otherwise override.
const commonText = `	read only = no
	guest ok = no
	force user =
	force group =
	wide links = no
	# Strake's access policies decide, so Windows shows no permissions.
	nt acl support = no
	# For Time Machine only: in the file share, the server chooses modes as for other protocols.
	create mask = 0644
	directory mask = 0755
	force create mode = 0
	map archive = no
	fileid:algorithm = fsname
	fruit:encoding = native
	fruit:metadata = stream
	fruit:veto_appledouble = no
	ea support = yes
	store dos attributes = yes
	strict sync = yes
	# With a threshold, the module commit also syncs each written file when it is closed.
	commit:dthresh = 1G
	kernel oplocks = no
`

// filesText is the template of the file share. Its argument is the share's name.
const filesText = `[%s]
	comment = Strake
	path = ` + mountsDir + `/%%u
	# fileid lets Samba see that the users' mounts have the same files, for share modes and locks.
	# After catia, shadow_copy2 would get wrong paths, and find no versions in deeper folders.
	vfs objects = fileid shadow_copy2 catia fruit streams_xattr commit
	# Previous Versions: these mounts name each snapshot by its time.
	shadow:snapdir = .strake/snapshots
	shadow:format = @GMT-%%Y.%%m.%%d-%%H.%%M.%%S
	shadow:localtime = no
	shadow:sort = desc
	# Other doors write, too: clients must not cache.
	oplocks = no
	level2 oplocks = no
	posix locking = yes
	fruit:time machine = no
` + commonText

// backupsText is the template of the Time Machine share. Its argument is the share's name.
const backupsText = `[%s]
	comment = Time Machine backups
	path = ` + mountsDir + `/%%u` + backupsSuffix + `
	vfs objects = fileid catia fruit streams_xattr commit
	# A Mac resumes a backup after a short outage only with leases.
	oplocks = yes
	level2 oplocks = yes
	fruit:time machine = yes
` + commonText

// backupsSuffix ends the names of the share for Time Machine, and of the directories of its mounts.
const backupsSuffix = "-timemachine"

// Shares selects the shares that Samba offers.
type Shares struct {
	Name        string // name of the file share
	TimeMachine bool
}

// Backups returns the name of the Time Machine share, or "" if that is disabled.
func (s Shares) Backups() string {
	if !s.TimeMachine {
		return ""
	}
	return s.Name + backupsSuffix
}

// block returns the managed block of smb.conf. now holds the settings from the rest of the file.
func (s Shares) block(now settings, usernameMap string) string {
	var b strings.Builder
	b.WriteString("[global]\n")
	// These parameters are global and affect other shares too, so keep any value that the owner has set.
	for _, p := range [][2]string{{"username map", usernameMap}, {"fruit:nfs_aces", "no"}} {
		if now[p[0]] == "" {
			fmt.Fprintf(&b, "\t%s = %s\n", p[0], p[1])
		}
	}
	fmt.Fprintf(&b, filesText, s.Name)
	if s.TimeMachine {
		fmt.Fprintf(&b, backupsText, s.Backups())
	}
	return b.String()
}

// Samba manages the local Samba installation. Its methods need root.
type Samba struct {
	Conf string // path of smb.conf
}

// toolTimeout bounds one run of another program.
const toolTimeout = time.Minute

// run runs a program and returns its standard output. An error includes the end of its standard error.
func run(ctx context.Context, name string, args ...string) (string, error) {
	// Let the tool finish even if ctx is cancelled. A killed userdel, for example, leaves a group behind.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), toolTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "LC_ALL=C"), &stderr
	out, err := cmd.Output()
	if err != nil {
		text := strings.Join(strings.Fields(stderr.String()), " ")
		return "", fsapi.Errorf(fsapi.IO, "%s failed: %s", name, cmp.Or(text[max(len(text)-400, 0):], err.Error()))
	}
	return string(out), nil
}

// CheckInstalled returns fsapi.NotSupported, with installation advice, if a program or VFS module is missing.
func CheckInstalled(ctx context.Context) error {
	const advice = "on Debian and Ubuntu, run: apt-get install samba samba-vfs-modules"
	for _, name := range []string{"smbd", "testparm", "pdbedit", "smbcontrol", "smbstatus", "useradd", "userdel"} {
		if _, err := exec.LookPath(name); err != nil {
			return fsapi.Errorf(fsapi.NotSupported, "the program %s is not installed: %s", name, advice)
		}
	}
	out, err := run(ctx, "smbd", "-b")
	if err != nil {
		return err
	}
	_, dir, _ := strings.Cut(out, "MODULESDIR: ")
	dir, _, _ = strings.Cut(dir, "\n")
	for _, name := range []string{"fileid", "catia", "fruit", "streams_xattr", "shadow_copy2"} {
		if _, err := os.Stat(filepath.Join(dir, "vfs", name+".so")); err != nil {
			return fsapi.Errorf(fsapi.NotSupported, "Samba's module %s is not installed: %s", name, advice)
		}
	}
	return nil
}

// withBlock returns text with block between the marks, which are added at the end if missing. An empty block
// removes them.
func withBlock(text, block string) (string, error) {
	before, rest, found := strings.Cut(text, beginMark)
	_, after, ended := strings.Cut(rest+"\n", endMark) // an editor may have dropped the last line end
	after = strings.TrimSuffix(after, "\n")
	switch {
	case found != ended || strings.Contains(before+after, "# BEGIN strake samba") || strings.Contains(before+after, "# END strake samba"):
		return "", fsapi.Errorf(fsapi.Invalid, "the lines '# BEGIN strake samba' and '# END strake samba' were changed: remove them, with what is between")
	case block == "":
		return before + after, nil
	case before != "" && !strings.HasSuffix(before, "\n"):
		before += "\n"
	}
	return before + beginMark + block + endMark + after, nil
}

// file holds the content of smb.conf or of the username map.
type file struct {
	path string // without symlinks
	text string
	mode fs.FileMode
}

// readFile reads a file. A missing file is treated as empty.
func readFile(path string) (*file, error) {
	real, err := filepath.EvalSymlinks(path)
	if errors.Is(err, fs.ErrNotExist) {
		return &file{path: path, mode: 0o644}, nil
	}
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(real)
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(real)
	return &file{real, string(text), info.Mode().Perm()}, err
}

func (f *file) with(block string) (string, error) {
	text, err := withBlock(f.text, block)
	if err != nil {
		return "", fmt.Errorf("%s: %w", f.path, err)
	}
	return text, nil
}

// setBlock atomically replaces the managed block of a file.
func setBlock(path, block string) error {
	f, err := readFile(path)
	if err != nil {
		return err
	}
	text, err := f.with(block)
	if err != nil || text == f.text {
		return err
	}
	if err := osfs.ReplaceFile(osfs.OS{}, f.path, []byte(text), f.mode); err != nil {
		return err
	}
	return os.Chmod(f.path, f.mode) // whatever the umask
}

// settings holds the parameters of [global], plus a key "[name]" for each section. Keys are in lower case.
type settings map[string]string

// load validates and parses the text of an smb.conf with testparm.
func load(ctx context.Context, text string) (settings, error) {
	f, err := os.CreateTemp("", "strake-smb-*.conf")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.Remove(f.Name()) }()
	if _, err := f.WriteString(text); errors.Join(err, f.Close()) != nil {
		return nil, fsapi.Errorf(fsapi.IO, "cannot write %s", f.Name())
	}
	out, err := run(ctx, "testparm", "--suppress-prompt", "--verbose", f.Name())
	s, section := settings{}, ""
	for line := range strings.Lines(out) {
		key, value, _ := strings.Cut(line, "=")
		if key = strings.ToLower(strings.TrimSpace(key)); strings.HasPrefix(key, "[") {
			section, s[key] = key, key
		} else if section == "[global]" {
			s[key] = strings.TrimSpace(value)
		}
	}
	return s, err
}

// conflict returns the reason why the share cannot be added to this configuration, or "" if it can.
func (s settings) conflict(share string) string {
	role, security, backend := strings.ToLower(s["server role"]), strings.ToLower(s["security"]), s["passdb backend"]
	switch {
	case s["["+strings.ToLower(share)+"]"] != "":
		return "it has a share " + share + " already: choose another name with --share"
	case role != "auto" && role != "standalone server" || security != "auto" && security != "user":
		return "this Samba belongs to a domain, which has its own users: share a mount by hand, as in the manual"
	case !strings.HasPrefix(backend, "tdbsam"):
		return "it keeps its users in " + backend + ", and only tdbsam is supported: share a mount by hand, as in the manual"
	case s["username map script"] != "" || strings.Contains(s["username map"], "%"):
		return "it maps user names by a script or a variable: share a mount by hand, as in the manual"
	}
	return ""
}

var shareName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_-]{0,39}$`)

func (s Samba) ownMap() string { return filepath.Join(filepath.Dir(s.Conf), "strake.map") }

// Plan returns the block for smb.conf after validating it with testparm. It changes nothing. It returns
// fsapi.Invalid if the shares conflict with the existing configuration.
func (s Samba) Plan(ctx context.Context, shares Shares) (block string, err error) {
	share := shares.Name
	if !shareName.MatchString(share) || slices.Contains([]string{"global", "homes", "printers"}, strings.ToLower(share)) {
		return "", fsapi.Errorf(fsapi.Invalid, "%q cannot be the name of the share: "+
			"give up to 40 letters, digits, - and _, and not global, homes or printers", share)
	}
	f, err := readFile(s.Conf)
	if err != nil {
		return "", err
	}
	others, err := f.with("")
	if err != nil {
		return "", err
	}
	now, err := load(ctx, others)
	if err != nil {
		return "", fsapi.Errorf(fsapi.Invalid, "Samba does not accept %s as it is, so nothing was changed: %w", s.Conf, err)
	}
	if why := cmp.Or(now.conflict(share), now.conflict(shares.Backups())); why != "" {
		return "", fsapi.Errorf(fsapi.Invalid, "%s was not changed: %s", s.Conf, why)
	}
	block = shares.block(now, s.ownMap())
	text, err := f.with(block)
	if err == nil {
		_, err = load(ctx, text)
	}
	return block, err
}

// OffersTimeMachine reports whether smb.conf has the share for Time Machine now.
func (s Samba) OffersTimeMachine() bool {
	f, err := readFile(s.Conf)
	return err == nil && strings.Contains(f.text, mountsDir+"/%u"+backupsSuffix)
}

// Configure writes a block of Plan into smb.conf. The first time, it keeps a copy of the file beside it.
func (s Samba) Configure(ctx context.Context, block string) error {
	f, err := readFile(s.Conf)
	if err != nil {
		return err
	}
	if _, err := os.Lstat(s.Conf + ".before-strake"); err != nil && block != "" && f.text != "" && !strings.Contains(f.text, beginMark) {
		if err := osfs.ReplaceFile(osfs.OS{}, s.Conf+".before-strake", []byte(f.text), f.mode); err != nil {
			return err
		}
	}
	if err := setBlock(s.Conf, block); err != nil {
		return err
	}
	_, _ = run(ctx, "smbcontrol", "-s", s.Conf, "smbd", "reload-config") // it need not be running
	return nil
}

// Running reports whether smbd answers.
func (s Samba) Running(ctx context.Context) bool {
	_, err := run(ctx, "smbcontrol", "-s", s.Conf, "--timeout=3", "smbd", "ping")
	return err == nil
}

// setNames replaces the managed block in the username map file that smb.conf refers to.
func (s Samba) setNames(ctx context.Context, block string) error {
	out, err := run(ctx, "testparm", "--suppress-prompt", "--parameter-name=username map", s.Conf)
	if err != nil {
		return err
	}
	return setBlock(cmp.Or(strings.TrimSpace(out), s.ownMap()), block)
}
