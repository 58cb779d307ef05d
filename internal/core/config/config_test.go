package config

import (
	"errors"
	"flag"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

var update = flag.Bool("update", false, "write docs/reference/config.md")

func env(pairs map[string]string) func(string) string {
	return func(k string) string { return pairs[k] }
}

func TestDefaultIsValid(t *testing.T) {
	c := Default()
	if err := c.Validate(); err != nil {
		t.Error(err)
	}
	got, err := Load("", nil)
	if diff := cmp.Diff(c, got); err != nil || diff != "" {
		t.Errorf("without a file: %v\n%s", err, diff)
	}
}

func TestParse(t *testing.T) {
	c, err := Parse([]byte(`
[data]
dir = "${HOME}/strake"
password_file = "${SECRET:-/etc/strake/password}"
[volume]
policy = "compression=zstd-3 trash=7d"
name = "$$x$y"
[cache]
chunks = "${CACHE}"
metadata = 33554432
[write]
flush_age = "1m30s"
flushers = "3"
[gc]
ratio = 0
[fuse]
allow_other = false
entry_timeout = 0
[[drive]]
name = "a"
path = "/mnt/a"
[[drive]]
name = "b"
path = "/mnt/b"
tier = "cold"
domain = "nas"
reserve = "10G"
`), env(map[string]string{"HOME": "/root", "CACHE": "32MiB"}))
	if err != nil {
		t.Fatal(err)
	}
	want := Default()
	want.Data.Dir = "/root/strake"
	want.Data.PasswordFile = "/etc/strake/password"
	want.Volume.Policy = "compression=zstd-3 trash=7d"
	want.Volume.Name = "$x$y"
	want.Cache.Chunks = 32 << 20
	want.Cache.Metadata = 32 << 20
	want.Write.FlushAge = 90 * time.Second
	want.Write.Flushers = 3
	want.GC.Ratio = 0
	want.Fuse.AllowOther = false
	want.Fuse.EntryTimeout = 0
	want.Drives = []Drive{
		{Name: "a", Path: "/mnt/a", Tier: "hot", Reserve: 1 << 30},
		{Name: "b", Path: "/mnt/b", Tier: "cold", Domain: "nas", Reserve: 10 << 30},
	}
	want.Origins = map[string]Origin{}
	for key := range strings.FieldsSeq(`cache.chunks cache.metadata data.dir data.password_file drive fuse.allow_other fuse.entry_timeout
		gc.ratio volume.name volume.policy write.flush_age write.flushers`) {
		want.Origins[key] = FromFile
	}
	if diff := cmp.Diff(want, c); diff != "" {
		t.Error(diff)
	}
}

// A refusal names the key, and where it can, what was meant.
func TestParseRefuses(t *testing.T) {
	tests := []struct{ text, want string }{
		{"[cache]\nchunk = 1", "unknown key cache.chunk: did you mean cache.chunks?"},
		{"[cahce]\nchunks = 1", "unknown key cahce: did you mean cache?"},
		{"[cache]\nlisten = \"x\"", "unknown key cache.listen: did you mean rest.listen?"},
		{"[cache]\nblueberries = 1", "unknown key cache.blueberries: the keys are cache.chunks"},
		{"colour = 1", "unknown key colour"},
		{"[[drive]]\nname = \"a\"\npth = \"/x\"", "unknown key drive.pth: did you mean drive.path?"},
		{"[cache", "line 1"},
		{"[cache]\nchunks = 1\nchunks = 2", "chunks"},
		{"cache = 3", "cache is a table"},
		{"[drive]\nname = \"a\"", "drive is a list of tables"},
		{"drive = [1]", "drive is a list of tables"},
		{"[cache]\nchunks = true", `cache.chunks is true: want a size such as "64MiB"`},
		{"[cache]\nchunks = \"many\"", `cache.chunks is "many": want a size`},
		{"[cache]\nchunks = \"-1\"", "cache.chunks is \"-1\": want a size such as \"64MiB\" (it must not be negative)"},
		{"[cache]\nchunks = \"1,500 GB\"", "write \"1.5 GB\""},
		{"[gc]\ndelay = \"2 months\"", "give days, as in 30d"},
		{"[cache]\nchunks = \"9999999PiB\"", "cache.chunks"},
		{"[cache]\nchunks = 0", "cache.chunks is 0: want 1MiB to"},
		{"[write]\nflush_age = 5", `write.flush_age is 5: want a time`},
		{"[write]\nflush_age = \"0s\"", "write.flush_age is 0s: want 10ms"},
		{"[write]\nflushers = 0", "write.flushers is 0: want 1 to 64"},
		{"[write]\nflushers = 1.5", "write.flushers is 1.5: want a whole number"},
		{"[fuse]\nwriteback = \"maybe\"", "fuse.writeback is \"maybe\": want true or false"},
		{"[data]\ndir = 5", "data.dir is 5: want a string"},
		{"[data]\ndir = \"${NOPE}\"", "data.dir uses ${NOPE}, but the environment variable NOPE is not set"},
		{"[data]\ndir = \"${NOPE\"", "data.dir is \"${NOPE\""},
		{"[gc]\nratio = nan", "gc.ratio"},
		{"[gc]\nratio = 1", "gc.ratio is 1: want 0 to 0.95"},
		{"[scrub]\ndownload = \"100MiB\"", "scrub.download is 100MiB: want 0, or at least 128MiB"},
		{"[volume]\nhash = \"md5\"", "volume.hash"},
		{"[data]\nmax_format = 13", "data.max_format is 13"},
		{"[data]\nmax_format = 14\n[volume]\nhash = \"blake3\"", "needs format 15"},
		{"[volume]\ncipher = \"rot13\"", "volume.cipher"},
		{"[volume]\npolicy = \"ack=maybe\"", "volume.policy: ack=maybe"},
		{"[volume]\nname = \"a/b\"", "volume.name"},
		{"[rest]\nlisten = \"7420\"", "rest.listen"},
		{"[rest]\nlisten = \"localhost:http\"", "rest.listen"},
		{"[log]\nlevel = \"loud\"", "log.level is \"loud\": want debug, info, warn, error"},
		{"[segment]\nsize = \"128MiB\"", "segment.size is 128MiB: want 1MiB to 64MiB"},
		{"[journal]\nmax = \"8MiB\"\npack = \"1MiB\"", "journal.pack is 1MiB: it must be at least journal.max, 8MiB"},
		{"[backup]\ngroup = \"8MiB\"\ncheckpoint = \"1MiB\"", "backup.checkpoint is 1MiB"},
		{"[cache]\nchunks = \"1GiB\"", "memory.limit is 768MiB, but cache.chunks"},
		{"[keys]\nwrap = \"password, vault\"", "keys.wrap names \"vault\""},
		{"[keys]\nwrap = \"file\"", "keys.wrap names file, but keys.file is not set"},
		{"[keys]\nwrap = \" \"", "keys.wrap is empty"},
		{"[keys]\nfile = \"k\"", "keys.file is \"k\": want an absolute path"},
		{"[keys]\nwait = \"2h\"", "keys.wait"},
		{"[[kms]]\nname = \"file\"", "kms \"file\": name is taken"},
		{"[[kms]]\nname = \"a b\"", "kms 1: name"},
		{"[[kms]]\nname = \"a\"\nprovider = \"vault\"", "kms \"a\": provider is \"vault\""},
		{"[[kms]]\nname = \"a\"\nprovider = \"aws\"", "kms \"a\": key is not set"},
		{"[[kms]]\nname = \"a\"\nprovider = \"transit\"\nkey = \"k\"", "kms \"a\": address is not set"},
		{"[[kms]]\nname = \"a\"\nprovider = \"aws\"\nkey = \"k\"", "kms \"a\": region is not set"},
		{"[discovery]\nname = \"a\\nb\"", "discovery.name"},
		{"[nfs]\nlisten = \"2049\"", "nfs.listen is \"2049\": want HOST:PORT"},
		{"[nfs]\nconnections = 0", "nfs.connections is 0: want 1 to 100000"},
		{"[ninep]\nmemory = \"1MiB\"", "ninep.memory is 1MiB: want 4MiB"},
		{"[nfs]\nportmap = \"yes\"", "nfs.portmap is \"yes\": want auto, on, off"},
		{"[[export]]\nclients = [\"*\"]", "export 1: path is missing"},
		{"[[export]]\npath = \"/a\"\n[[export]]\npath = \"a/\"", "export 2: path is \"a/\", which another export already has"},
		{"[[export]]\npath = \"/\"\nsquash = \"root_squash\"", "export 1: squash is \"root_squash\": want root, none, all"},
		{"[[export]]\npath = \"/\"\nclients = [\"192.168.1.0/33\"]", "export 1: clients has \"192.168.1.0/33\": want an address"},
		{"[[export]]\npath = \"/\"\nclients = [\"192.168.1\"]", "export 1: clients has \"192.168.1\""},
		{"[[export]]\npath = \"/\"\nclients = [\"nas(rw)\"]", "export 1: clients has \"nas(rw)\""},
		{"[[export]]\npath = \"/\"\nuid = -1", "export.uid is -1: want a whole number from 0 to 4294967295"},
		{"[[export]]\npath = \"/\"\ngid = \"nogroup\"", "export.gid is \"nogroup\": want a whole number"},
		{"[[drive]]\npath = \"/x\"", "drive 1: name is missing"},
		{"[[drive]]\nname = \"a\"\npath = \"x\"", "drive \"a\": path is \"x\""},
		{"[[drive]]\nname = \"a\"\npath = \"/x\"\ntier = \"lukewarm\"", "drive \"a\": tier"},
		{"[[drive]]\nname = \"a\"\npath = \"/x\"\n[[drive]]\nname = \"a\"\npath = \"/y\"", "given to two drives"},
	}
	for _, tt := range tests {
		_, err := Parse([]byte(tt.text), env(nil))
		if !errors.Is(err, fsapi.Invalid) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%q: %v; want Invalid with %q", tt.text, err, tt.want)
		}
	}
}

func TestLoad(t *testing.T) {
	path := filepath.Join(t.TempDir(), "strake.toml")
	if _, err := Load(path, env(nil)); !errors.Is(err, fsapi.NotExist) || !strings.Contains(err.Error(), path) {
		t.Errorf("no file: %v", err)
	}
	if err := os.WriteFile(path, []byte("[memory]\nlimit = 0\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if c, err := Load(path, env(nil)); err != nil || c.Memory.Limit != 0 {
		t.Errorf("limit %v, %v", c.Memory.Limit, err)
	}
	if err := os.WriteFile(path, []byte("x = 1"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(path, env(nil)); !errors.Is(err, fsapi.Invalid) || !strings.Contains(err.Error(), path) {
		t.Errorf("bad file: %v", err)
	}
}

func TestSizeRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := Size(rapid.Int64Range(0, 1<<62).Draw(t, "size")) >> rapid.IntRange(0, 62).Draw(t, "shift")
		s <<= 10 * rapid.IntRange(0, 1).Draw(t, "unit") % 63
		if s < 0 {
			return
		}
		if got, err := units.ParseSize(s.String()); err != nil || got != s {
			t.Fatalf("%d prints as %q, which is %d, %v", int64(s), s, int64(got), err)
		}
	})
	for text, want := range map[string]Size{"0": 0, "1B": 1, "4k": 4 << 10, "16 MB": 16 << 20, "1K": 1 << 10, "1KB": 1 << 10, "2 MiB": 2 << 20, "3T": 3 << 40, "5i": -1, "": -1, "B": -1, "1.5G": 3 << 29, "1,500G": -1, "8192P": -1} {
		got, err := units.ParseSize(text)
		if (err != nil) != (want < 0) || (err == nil && got != want) {
			t.Errorf("ParseSize(%q) = %d, %v; want %d", text, int64(got), err, int64(want))
		}
	}
}

// Every key is documented and every default in the reference can be written
// back as it stands there.
func TestReferenceIsComplete(t *testing.T) {
	for _, s := range sections() {
		if s.key == "" || s.doc == "" {
			t.Errorf("section %q is not documented", s.key)
		}
		for i := range s.typ.NumField() {
			f := s.typ.Field(i)
			key := s.key + "." + f.Tag.Get("toml")
			if f.Tag.Get("toml") == "" || f.Tag.Get("doc") == "" {
				t.Errorf("%s (%s) is not documented", key, f.Name)
			}
			if s.list || isTable(f.Type) {
				continue
			}
			text := "[" + s.key + "]\n" + f.Tag.Get("toml") + " = " + strings.Trim(s.defaultText(i), "`")
			if _, err := Parse([]byte(text), env(nil)); err != nil {
				t.Errorf("%s: the default as printed is refused: %v", key, err)
			}
		}
	}
}

// The committed page says what the code says.
func TestReferenceIsCurrent(t *testing.T) {
	path := filepath.Join("..", "..", "..", "docs", "reference", "config.md")
	want := Reference()
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Errorf("docs/reference/config.md is out of date; run go test ./internal/core/config -update\n%s", diff)
	}
}

// Every size, time and number but the free ones is bounded by Validate.
func TestEveryNumberIsBounded(t *testing.T) {
	c := Default()
	v := reflect.ValueOf(&c).Elem()
	for i := range v.NumField() {
		if v.Field(i).Kind() != reflect.Struct {
			continue
		}
		for j := range v.Field(i).NumField() {
			f := v.Field(i).Field(j)
			if f.Kind() != reflect.Int && f.Kind() != reflect.Int64 {
				continue
			}
			was := f.Int()
			f.SetInt(-1)
			if err := c.Validate(); err == nil {
				t.Errorf("%s.%s may be -1", v.Type().Field(i).Name, v.Field(i).Type().Field(j).Name)
			}
			f.SetInt(was)
		}
	}
}

// Whatever is in the file, the answer is a valid configuration or Invalid.
func FuzzParse(f *testing.F) {
	f.Add("[cache]\nchunks = \"64MiB\"\n[[drive]]\nname = \"a\"\npath = \"/${X:-y}\"\n")
	f.Add("[gc]\nratio = 0.3\ndelay = \"1h\"\n[data]\ndir = '$$'\n")
	f.Fuzz(func(t *testing.T, text string) {
		c, err := Parse([]byte(text), env(map[string]string{"X": "x"}))
		if err != nil {
			if !errors.Is(err, fsapi.Invalid) {
				t.Fatalf("%v is not Invalid", err)
			}
			return
		}
		if err := c.Validate(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestBackupPlaces(t *testing.T) {
	c, err := Parse([]byte("[backup]\nto = [\"/mnt/${WHICH}\", \"s3://b/p\"]\n"), env(map[string]string{"WHICH": "usb"}))
	if diff := cmp.Diff([]string{"/mnt/usb", "s3://b/p"}, c.Backup.To); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
	for _, bad := range []string{`"/a"`, `["a"]`, `["/a", "/a"]`, `[1]`, `["${NOT}"]`} {
		if _, err := Parse([]byte("[backup]\nto = "+bad+"\n"), env(nil)); !errors.Is(err, fsapi.Invalid) || !strings.Contains(err.Error(), "backup.to") {
			t.Errorf("%s: %v", bad, err)
		}
	}
}

func TestTLS(t *testing.T) {
	if _, err := Parse([]byte("[rest]\ntls_cert = \"/c\"\ntls_key = \"/k\"\n"), env(nil)); err != nil {
		t.Error(err)
	}
	for _, bad := range []string{`tls_cert = "/c"`, `tls_key = "/k"`, "tls_cert = \"c\"\ntls_key = \"/k\"", "tls_cert = \"/c\"\ntls_key = \"k\""} {
		if _, err := Parse([]byte("[rest]\n"+bad+"\n"), env(nil)); !errors.Is(err, fsapi.Invalid) || !strings.Contains(err.Error(), "rest.tls_") {
			t.Errorf("%s: %v", bad, err)
		}
	}
}

func TestTLSForAll(t *testing.T) {
	for _, good := range []string{
		`mode = "own"`, `mode = "own"` + "\n" + `names = ["nas.example.org", "192.0.2.1"]`, `mode = "files"` + "\n" + `cert = "/c"` + "\n" + `key = "/k"`,
		`mode = "acme"` + "\n" + `domains = ["nas.example.org"]` + "\n" + `http = ":80"`,
	} {
		if _, err := Parse([]byte("[tls]\n"+good+"\n"), env(nil)); err != nil {
			t.Errorf("%s: %v", good, err)
		}
	}
	for _, c := range []struct{ text, says string }{
		{`mode = "on"`, "off, own, files, acme"},
		{`cert = "/c"`, "tls.mode is off"},
		{`mode = "files"`, "tls.cert"},
		{`mode = "files"` + "\n" + `cert = "/c"` + "\n" + `key = "k"`, "tls.key"},
		{`mode = "own"` + "\n" + `names = ["a b"]`, "tls.names"},
		{`mode = "acme"`, "tls.domains"},
		{`mode = "acme"` + "\n" + `domains = ["192.0.2.1"]`, "tls.domains"},
		{`mode = "acme"` + "\n" + `domains = ["a.example.org"]` + "\n" + `directory = "http://x"`, "tls.directory"},
		{`mode = "acme"` + "\n" + `domains = ["a.example.org"]` + "\n" + `http = "80"`, "tls.http"},
	} {
		if _, err := Parse([]byte("[tls]\n"+c.text+"\n"), env(nil)); !errors.Is(err, fsapi.Invalid) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v, want a word on %s", c.text, err, c.says)
		}
	}
}

func TestOIDC(t *testing.T) {
	if _, err := Parse([]byte("[oidc]\nissuer = \"https://a.example\"\nclient_id = \"strake\"\n"), env(nil)); err != nil {
		t.Error(err)
	}
	for _, bad := range []string{
		`issuer = "https://a.example"`, "issuer = \"http://a.example\"\nclient_id = \"x\"", "issuer = \"/a\"\nclient_id = \"x\"",
		"issuer = \"https://a.example\"\nclient_id = \"x\"\nuser_claim = \"\"",
		"issuer = \"https://a.example\"\nclient_id = \"x\"\nallowed_domains = [\"*.example.org\"]",
		"issuer = \"https://a.example\"\nclient_id = \"x\"\nallowed_claims = [\"family\"]",
	} {
		if _, err := Parse([]byte("[oidc]\n"+bad+"\n"), env(nil)); !errors.Is(err, fsapi.Invalid) || !strings.Contains(err.Error(), "oidc.") {
			t.Errorf("%s: %v", bad, err)
		}
	}
}

// A file is read as any editor or system saved it.
func TestParseForms(t *testing.T) {
	text := "# größe\n[cache]\nchunks = \"32 MB\"\n[data]\ndir = \"~/d\"\n"
	utf16le := []byte("\xff\xfe")
	for _, r := range text {
		utf16le = append(utf16le, byte(r), byte(r>>8))
	}
	for name, b := range map[string][]byte{
		"plain": []byte(text), "marked": []byte("\ufeff" + text), "CRLF": []byte(strings.ReplaceAll(text, "\n", "\r\n")),
		"CR": []byte(strings.ReplaceAll(text, "\n", "\r")), "UTF-16": utf16le, "UTF-16 without a mark": utf16le[2:],
	} {
		c, err := Parse(b, env(map[string]string{"HOME": "/home/u"}))
		if err != nil || c.Cache.Chunks != 32<<20 || c.Data.Dir != "/home/u/d" {
			t.Errorf("%s: %v, %v, %v", name, c.Cache.Chunks, c.Data.Dir, err)
		}
	}
}

// Root of a client must not stay root because a key was left out, or written in another way.
func TestAnonymousUser(t *testing.T) {
	c, err := Parse([]byte(`
[[export]]
path = "/"
clients = ["192.168.1.0/24", "fe80::1", "tv.example.org", "*"]
[[export]]
path = "/media"
squash = "all"
uid = 1000
gid = "100"
`), env(nil))
	want := []Export{
		{Path: "/", Clients: []string{"192.168.1.0/24", "fe80::1", "tv.example.org", "*"}, Squash: "root", UID: 65534, GID: 65534},
		{Path: "/media", Squash: "all", UID: 1000, GID: 100},
	}
	if diff := cmp.Diff(want, c.Exports); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
}

// All that is wrong is told at once, each with its line.
func TestProblems(t *testing.T) {
	for text, want := range map[string]string{
		"[cache]\nchunk = 1\n\n[log]\nlevl = 2\n":                                              "line 2: unknown key cache.chunk: did you mean cache.chunks?\nline 5: unknown key log.levl: did you mean log.level?",
		"[cache]\nchunks = 0\n[log]\nlevel=\"x\"":                                              "line 2: cache.chunks is 0: want 1MiB to 1PiB\nline 4: log.level is \"x\": want debug, info, warn, error",
		"[[drive]]\nname=\"a\"\npath=\"/x\"\n[[drive]]\npath=\"/x\"\nname=\"b\"\ntier=\"x\"\n": "line 7: drive \"b\": tier is \"x\": want hot, warm or cold",
		"[[drive]]\nname=\"a\"\npath=\"/x\"\n[[drive]]\npath=\"/x\"":                           "line 4: drive 2: name is missing",
		"[[drive]]\nname=\"a\"\npath=\"/x\"\n[[drive]]\npth=\"/x\"":                            "line 5: unknown key drive.pth: did you mean drive.path?",
		"cache.chunk = 1":                         "line 1: unknown key cache.chunk: did you mean cache.chunks?",
		"[log]\nlevel = \"inf\xf6\"":              "line 2: this is not UTF-8: save the file in that encoding",
		"[volume]\npolicy = \"trash=soon\"":       "line 2: volume.policy: trash=soon is not possible: want a time such as 90m, 24h or 7d, or off",
		"[log]\nlevel = \"info\"\nlevel = “info”": "straight quotes",
	} {
		_, err := Parse([]byte(text), env(nil))
		if err == nil || err.Error() != want && !strings.Contains(err.Error(), "straight quotes") {
			t.Errorf("%q:\n%v\nwant:\n%s", text, err, want)
		}
		if fsapi.KindOf(err) != fsapi.Invalid {
			t.Errorf("%q: kind %v", text, fsapi.KindOf(err))
		}
	}
}

// The parser reads bytes; the message names the character.
func TestNonASCIICharacterIsNamed(t *testing.T) {
	for text, want := range map[string]string{
		"[log]\n\u00a0level = \"info\"":   "U+00A0 (no-break space)",
		"[log]\nlevel =\u00a0\"info\"":    "U+00A0 (no-break space)",
		"[log]\nlevel\u00a0= \"info\"":    "no-break space",
		"[log]\nlevel = \"\u00e4\"\u200b": "U+200B (invisible)",
		"[log]\nlevel = \u201cinfo\u201d": "U+201C",
		"[log]\nlevel\u2003= \"info\"":    "U+2003",
		"[log]\nlevel = \"\\\u00e4\"":     "U+00E4",
	} {
		_, err := Parse([]byte(text), env(nil))
		if err == nil || !strings.Contains(err.Error(), want) || strings.ContainsAny(err.Error(), "ÂÃâ") {
			t.Errorf("%q: %v; want %s", text, err, want)
		}
	}
}
