// Command strake is the server, the mount client, and the tools for both.
//
// This package holds only the command line. The type cli is the grammar, which kong builds from struct tags. Each
// command is a struct of flags whose Run method calls package daemon or client and prints the result; storage
// logic belongs below. Files named *_server.go need the server's packages, and clientonly.go replaces them in
// other builds.
//
// The exit code is 0 on success, 1 on failure, 2 for an invalid command line or configuration, 3 if fsck, drill,
// extract or a member's status found problems, and 130 after an interrupt. 'status --check' has its own codes.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sandbox"
)

// Exit codes beyond 0 and 1.
const (
	exitUsage       = 2
	exitProblems    = 3
	exitInterrupted = 130
)

// errProblems makes a command exit with exitProblems without a message, because its output has listed the problems.
var errProblems = errors.New("problems were found")

// globals are the flags that every command takes.
type globals struct {
	Data      string `help:"Data directory of the server." type:"path" env:"STRAKE_DATA" default:"${data}"`
	Server    string `help:"Talk to the server at this address instead of the one on --data." env:"STRAKE_SERVER" placeholder:"URL"`
	Token     string `help:"Bearer token for --server." env:"STRAKE_TOKEN" placeholder:"TOKEN"`
	TokenFile string `help:"File that holds the bearer token for --server." type:"path" env:"STRAKE_TOKEN_FILE" placeholder:"FILE"`
	CA        string `name:"ca" help:"PEM certificates to trust besides the system's, for a --server with https://." type:"path" env:"STRAKE_CA" placeholder:"FILE"`
	JSON      bool   `name:"json" help:"Print JSON instead of text."`

	ctx          context.Context // cancelled by the first stop signal
	signals      *signalHandler
	out          *printer
	group        *groupNumber   // see inGroup; nil: all groups
	cachedClient *client.Client // cached by the method client
	typed        []typedFlag    // see advice

	valueWarnings []string // see confirmValues

	background bool // this is a mount process that mountCmd.background has started
	local      bool // the command assumes that an unnamed server is on this machine, so it must not use the saved one
}

// cli is the grammar. The first sentence of a help is the summary in lists of commands, and must fit on their line.
type cli struct {
	globals
	ShowVersion kong.VersionFlag `name:"version" help:"Print the version."`

	Serve   serveCmd   `cmd:"" group:"server" help:"Run the server in the foreground."`
	Setup   setupCmd   `cmd:"" group:"server" help:"Set up disks, copies, network and people, step by step. It also adds a NAS or a bucket, and creates the recovery kit."`
	Status  statusCmd  `cmd:"" group:"server" help:"Show the health of the server and its drives. On a connected computer, it shows whether everything is saved."`
	Console consoleCmd `cmd:"" group:"server" help:"Print a link that signs in to the web console, once."`
	Config  configCmd  `cmd:"" group:"server" help:"Check, show and change the configuration."`
	Network networkCmd `cmd:"" group:"server" help:"Open the server to the local network, or close it. An open server uses HTTPS."`
	Init    initCmd    `cmd:"" group:"server" help:"Create a data directory without starting a server."`
	Service serviceCmd `cmd:"" group:"server" help:"Run the server in the background on macOS, with launchd."`
	Flush   flushCmd   `cmd:"" group:"server" help:"Wait until everything written is durable. That includes open and mapped files in the mounts."`

	Ls      lsCmd      `cmd:"" group:"files" help:"List a directory."`
	Find    findCmd    `cmd:"" group:"files" help:"Find files and directories by name."`
	Cat     catCmd     `cmd:"" group:"files" help:"Print a file."`
	Put     putCmd     `cmd:"" group:"files" help:"Upload local files and directories. Files and new directories keep their modes, but the owner always gets full access to a directory."`
	Get     getCmd     `cmd:"" group:"files" help:"Download files and directories."`
	Sync    syncCmd    `cmd:"" group:"files" help:"Synchronize a directory with a local one, either way."`
	Migrate migrateCmd `cmd:"" group:"files" help:"Import local trees or S3 buckets with all attributes. The buckets may be those of MinIO or another S3 server. Run it again to copy what has changed."`
	Mv      mvCmd      `cmd:"" group:"files" help:"Move or rename files and directories."`
	Cp      cpCmd      `cmd:"" group:"files" help:"Copy files and directories within a volume. The copy is instant, and shares its content with the original."`
	Clone   cloneCmd   `cmd:"" group:"files" help:"Copy one file or directory to an exact path. The copy is instant, and shares its content with the original."`
	Mkdir   mkdirCmd   `cmd:"" group:"files" help:"Create directories."`
	Rm      rmCmd      `cmd:"" group:"files" help:"Remove files and directories (to the trash)."`
	Stat    statCmd    `cmd:"" group:"files" help:"Show the attributes of a path."`
	Du      duCmd      `cmd:"" group:"files" help:"Show the space that a directory uses."`
	Info    infoCmd    `cmd:"" group:"files" help:"Show a path's type, size and effective storage policy."`

	Mount       mountCmd       `cmd:"" group:"clients" help:"Mount a volume as a local directory. With --server, it is a volume of a server elsewhere."`
	Umount      umountCmd      `cmd:"" group:"clients" help:"Unmount a volume, after everything is saved."`
	Spool       spoolCmd       `cmd:"" group:"clients" help:"Show or extract what mounts have not sent to their server."`
	Pair        pairCmd        `cmd:"" group:"clients" help:"Show a code that lets a computer connect."`
	Connect     connectCmd     `cmd:"" group:"clients" help:"Connect this computer with a code, and mount the files. 'strake pair' shows the code. The files are mounted again at each login."`
	Disconnect  disconnectCmd  `cmd:"" group:"clients" help:"Unmount, give up access and forget the server. This undoes 'strake connect'."`
	Offline     offlineCmd     `cmd:"" group:"clients" help:"Keep mounted folders readable without a network."`
	AppPassword appPasswordCmd `cmd:"" group:"clients" help:"Create a WebDAV password for a phone, Finder or Explorer."`
	Client      clientCmd      `cmd:"" group:"clients" help:"List and remove paired computers and phones; list mounts."`
	Discover    discoverCmd    `cmd:"" group:"clients" help:"Find servers in the local network."`

	User         userCmd         `cmd:"" group:"users" help:"Create, change and remove users: people and programs."`
	Group        groupCmd        `cmd:"" group:"users" help:"Create, change and remove groups of users."`
	Folder       folderCmd       `cmd:"" group:"users" help:"Share folders with people, or stop sharing them."`
	Link         linkCmd         `cmd:"" group:"users" help:"Create and remove links for people without an account. A link lets them read or send files."`
	Access       accessCmd       `cmd:"" group:"users" help:"Show who can reach a file or folder, and why."`
	AccessKey    accessKeyCmd    `cmd:"" group:"users" help:"Create, disable and remove the access keys of users."`
	AccessPolicy accessPolicyCmd `cmd:"" group:"users" help:"Set, show and remove access policies (AWS IAM language)."`
	Token        tokenCmd        `cmd:"" group:"users" help:"Create and remove tokens for --server and the REST API."`
	Audit        auditCmd        `cmd:"" group:"users" help:"Show the audit log, newest first."`

	Drive      driveCmd      `cmd:"" group:"storage" help:"Add, replace and remove disks, NAS shares and buckets."`
	Volume     volumeCmd     `cmd:"" group:"storage" help:"Create, change and remove volumes (separate file trees)."`
	Policy     policyCmd     `cmd:"" group:"storage" help:"Choose how many copies files get, and on which drives. A storage policy belongs to a volume, a directory or a file."`
	Quota      quotaCmd      `cmd:"" group:"storage" help:"Limit the space of directories, users and groups."`
	Durability durabilityCmd `cmd:"" group:"storage" help:"Estimate how likely data is to be lost within a year."`
	Pending    pendingCmd    `cmd:"" group:"storage" help:"List copies that are still to be written."`
	Explain    explainCmd    `cmd:"" group:"storage" help:"Show where every byte of a file is stored."`
	Warmup     warmupCmd     `cmd:"" group:"storage" help:"Fetch a path into its fastest tier or the disk cache."`
	Evict      evictCmd      `cmd:"" group:"storage" help:"Remove evictable copies from a tier, for one path or all."`
	Job        jobCmd        `cmd:"" group:"storage" help:"Start, pause and list background jobs, such as a scrub. Others repair, evacuate, rebalance and relayout."`
	GC         gcCmd         `cmd:"" name:"gc" group:"storage" help:"Pack, compact and free unused space."`
	Quarantine quarantineCmd `cmd:"" group:"storage" help:"Show, restore or delete data left by a crash or rollback."`
	Clock      clockCmd      `cmd:"" group:"storage" help:"Accept the server's date after a jump or a long downtime."`

	Trash     trashCmd     `cmd:"" group:"undo" help:"List and restore deleted files, or empty the trash."`
	Versions  versionsCmd  `cmd:"" group:"undo" help:"List or restore the earlier versions of a file or folder."`
	Snapshot  snapshotCmd  `cmd:"" group:"undo" help:"Create, schedule, compare and restore snapshots."`
	Retention retentionCmd `cmd:"" group:"undo" help:"Protect files from change and deletion for a time."`

	Kit     kitCmd     `cmd:"" group:"safety" help:"Create the recovery kit that you need if this machine dies. It is one page with the keys and the locations of the drives."`
	Recover recoverCmd `cmd:"" group:"safety" help:"Recover everything on a new machine, with a recovery kit."`
	Drill   drillCmd   `cmd:"" group:"safety" help:"Rehearse the loss of a drive or of this machine. It lists what would be lost, and changes no file."`
	Extract extractCmd `cmd:"" group:"safety" help:"Copy files straight from the drives, without a server. It can also list them, reads buckets too, and writes nothing to either."`
	Fsck    fsckCmd    `cmd:"" group:"safety" help:"Check the metadata and data; works without a server."`
	Meta    metaCmd    `cmd:"" group:"safety" help:"Back up, dump, load and restore the metadata."`
	Key     keyCmd     `cmd:"" group:"safety" help:"Change the password, and manage the encryption keys."`

	Notice   noticeCmd   `cmd:"" group:"monitor" help:"List events and problems, or send a test notification."`
	Top      topCmd      `cmd:"" group:"monitor" help:"Show live activity: operations, clients, drives and jobs."`
	Trace    traceCmd    `cmd:"" group:"monitor" help:"Trace file operations and requests to drives and buckets."`
	Lock     lockCmd     `cmd:"" group:"monitor" help:"List file locks, and release those of a dead client."`
	Bench    benchCmd    `cmd:"" group:"monitor" help:"Measure the speed of this installation."`
	Validate validateCmd `cmd:"" group:"monitor" help:"Test a mount or directory by writing and reading it back. It writes known data, and reports each error."`
	Debug    debugCmd    `cmd:"" group:"monitor" help:"Inspect the on-disk formats."`

	Samba sambaCmd `cmd:"" group:"programs" help:"Serve the files by SMB, through this machine's Samba. Each user has their own rights."`
	NBD   nbdCmd   `cmd:"" name:"nbd" group:"programs" help:"Create, resize and remove virtual disks, served by NBD."`
	dockerCmds
	csiCmds

	Cluster clusterCmd `cmd:"" group:"cluster" help:"Create a cluster, and add, maintain and remove its nodes. A cluster is several machines whose disks serve one store. Most of these commands run on the leader or any voter."`
	Replica replicaCmd `cmd:"" group:"cluster" help:"Replicate volumes to another site, and fail over to it."`

	Help       helpCmd       `cmd:"" group:"other" help:"Show the help of a command, with examples."`
	Version    versionCmd    `cmd:"" group:"other" help:"Print the version."`
	Completion completionCmd `cmd:"" group:"other" help:"Print a completion script for a shell."`
	Complete   completeCmd   `cmd:"" group:"other" hidden:"" help:"List paths of the volume for a completion script."`
	Docs       docsCmd       `cmd:"" group:"other" hidden:"" help:"Write the generated pages of the documentation."`
}

// backgroundEnv is set in the environment of a background mount process.
const backgroundEnv = "STRAKE_BEHIND"

func main() {
	sandbox.Main()
	os.Exit(run(helperArgs(os.Args)))
}

func run(args []string) int {
	ctx, signals := handleSignals()
	if len(args) == 0 {
		args = []string{"--help"}
	}
	args = translateShortFlags(expandAlias(args))
	c, k, err := parse(args, ignoreUnnamedCommands(args))
	if err != nil {
		c, k, err = parse(joinUnits(args)) // with the full grammar, so that an error can suggest any command
	}
	if err != nil {
		return usage(onTerminal(os.Stderr), err)
	}
	c.ctx, c.signals, c.out = ctx, signals, newPrinter(c.JSON)
	c.group, c.typed = selectedGroup(k), serverFlags(k)
	c.background = os.Getenv(backgroundEnv) != ""
	if err := confirmValues(&c.globals, k); err != nil {
		return exitCode(ctx, err)
	}
	respellNames(&c.globals, k)
	warnOfDashFile(k)
	if err := preferDeletedNames(&c.globals, k.Selected()); err != nil {
		return exitCode(ctx, err)
	}
	if err := volumePaths(&c.globals, k.Selected()); err != nil {
		return exitCode(ctx, err)
	}
	respellPaths(&c.globals, k.Selected())
	err = k.Run(&c.globals)
	err = blameEnvironment(k, c.explainLocked(err))
	return exitCode(ctx, withOutcomeHint(k.Selected(), err))
}

func parse(args []string, options ...kong.Option) (*cli, *kong.Context, error) {
	c := new(cli)
	parser, err := newParser(c, options...)
	if err != nil {
		return nil, nil, err
	}
	k, err := parser.Parse(args)
	return c, k, err
}

// ignoreUnnamedCommands omits the commands that args cannot select from the grammar, unless args ask for help.
// Building the full grammar would take half the run time of a short command.
func ignoreUnnamedCommands(args []string) kong.Option {
	var unnamed []string
	named := false
	for _, f := range reflect.VisibleFields(reflect.TypeFor[cli]()) {
		if _, ok := f.Tag.Lookup("cmd"); !ok {
			continue
		}
		if slices.ContainsFunc(args, func(a string) bool { return strings.EqualFold(strings.ReplaceAll(a, "-", ""), f.Name) }) {
			named = true
		} else if _, flag := reflect.TypeFor[globals]().FieldByName(f.Name); !flag { // Token is both
			unnamed = append(unnamed, f.Name)
		}
	}
	if !named || slices.Contains(args, "--help") || slices.Contains(args, "-h") {
		return kong.IgnoreFields()
	}
	return kong.IgnoreFields(`^cli\.(` + strings.Join(unnamed, "|") + `)$`)
}

func newParser(c *cli, options ...kong.Option) (*kong.Kong, error) {
	k, err := kong.New(c, append([]kong.Option{
		kong.Name("strake"),
		kong.Description("A file system on the disks, NAS and buckets that you own, which repairs itself."),
		kong.Vars{"data": defaultData(), "version": "strake " + api.Version()},
		kong.UsageOnError(),
		mappers(&c.valueWarnings),
		kong.Help(printHelp),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true, NoExpandSubcommands: true}),
		kong.ExplicitGroups([]kong.Group{
			{Key: "server", Title: "Run a server:"},
			{Key: "files", Title: "Work with files:"},
			{Key: "clients", Title: "Connect computers and phones:"},
			{Key: "users", Title: "Give access:"},
			{Key: "storage", Title: "Manage drives and space:"},
			{Key: "undo", Title: "Undo mistakes:"},
			{Key: "safety", Title: "Protect and recover:"},
			{Key: "monitor", Title: "Monitor and diagnose:"},
			{Key: "programs", Title: "Serve Windows, virtual machines and containers:"},
			{Key: "cluster", Title: "Run a cluster or several sites:"},
			{Key: "other", Title: "Other:"},
		}),
	}, options...)...)
	if err == nil {
		addExamples(k.Model)
	}
	return k, err
}

// exitCode prints err, unless the command has already reported it, and returns the exit code for it.
func exitCode(ctx context.Context, err error) int {
	switch {
	case err == nil:
		return 0
	case errors.Is(err, errProblems):
		return exitProblems
	case errors.As(err, new(exitError)):
		return exitOf(err)
	case ctx.Err() != nil && fsapi.KindOf(err) == fsapi.Interrupted:
		fmt.Fprintln(os.Stderr, "strake: interrupted")
		return exitInterrupted
	}
	fmt.Fprintln(onTerminal(os.Stderr), "strake:", withoutSyscall(err))
	if report := api.ReportOf(err); report != nil {
		fmt.Fprintln(onTerminal(os.Stderr), report.Text())
	}
	if errors.Is(err, fsapi.Invalid) {
		return exitUsage
	}
	return 1
}

// defaultData returns the default data directory: $XDG_DATA_HOME/strake if that variable is set, /var/lib/strake
// for root, and otherwise ~/.local/share/strake.
func defaultData() string {
	if d := os.Getenv("XDG_DATA_HOME"); d != "" {
		return filepath.Join(d, "strake")
	}
	if os.Getuid() == 0 {
		return "/var/lib/strake"
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "strake-data"
	}
	return userData(home)
}

// userData returns the default data directory below a user's home directory.
func userData(home string) string { return filepath.Join(home, ".local", "share", "strake") }

// exitError makes a command exit with a specific code. err is printed first, unless it is nil.
type exitError struct {
	code int
	err  error
}

func (e exitError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

func (e exitError) Unwrap() error { return e.err }

// exitOf prints the cause of an exitError, if any, and returns its code.
func exitOf(err error) int {
	var e exitError
	errors.As(err, &e)
	if e.err != nil {
		fmt.Fprintln(os.Stderr, "strake:", e.err)
	}
	return e.code
}
