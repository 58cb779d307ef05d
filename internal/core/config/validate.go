package config

import (
	"net"
	"net/netip"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/units"
)

// Validate checks values and how they go together. The error is fsapi.Invalid
// and names the keys.
func (c *Config) Validate() error { return (&lines{}).problems(c.problems()) }

// problems runs all checks. Most of them report only their first error.
func (c *Config) problems() []error {
	errs := exportProblems(c.Exports)
	for _, err := range []error{
		c.Volume.validate(),
		c.validateFormat(),
		c.Engine.validate(),
		c.validateKeys(),
		c.Discovery.validate(),
		validateDrives(c.Drives),
		c.Rest.validate(),
		c.S3.validate(),
		validateWebhooks(c.Webhooks),
		c.WebDAV.validate(),
		c.NBD.validate(),
		oneOf("nfs.portmap", c.NFS.PortMap, "auto", "on", "off"),
		checkListen("nfs", c.NFS.Listen, "off", "auto"),
		c.NineP.validateToken(),
		checkListen("ninep", c.NineP.Listen, "off"),
		c.Backup.validate(),
		c.TLS.validate(),
		c.HTTP.validate(),
		c.OIDC.validate(),
		c.Console.validate(),
		c.Drill.validate(),
		validatePrices(c.Prices),
		c.Notify.validate(),
		c.Containerd.validate(),
		c.Cluster.validate(),
		oneOf("users.audit", c.Users.Audit, "changes", "all", "off"),
		checkUmask(c.Users.Umask),
		oneOf("log.level", c.Log.Level, "debug", "info", "warn", "error"),
		oneOf("log.format", c.Log.Format, "text", "json"),
		c.checkSizes(),
		c.checkDurations(),
		c.checkNumbers(),
		c.Tiering.validate(),
		c.checkRelations(),
	} {
		if err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

// MinCache is the smallest cache of a drive: room for a few pages of the largest
// size.
const MinCache Size = 128 << 20

// watermarks returns the eviction watermarks of a tier, which default to the global ones.
func (t *Tiering) watermarks(tier string) (high, low float64) {
	own := map[string][2]float64{"hot": {t.HotHigh, t.HotLow}, "warm": {t.WarmHigh, t.WarmLow}, "cold": {t.ColdHigh, t.ColdLow}}[tier]
	high, low = t.High, t.Low
	if own[0] != 0 {
		high = own[0]
	}
	if own[1] != 0 {
		low = own[1]
	}
	return high, low
}

func (t *Tiering) validate() error {
	for _, tier := range append([]string{""}, fsapi.Tiers()...) {
		high, low := t.watermarks(tier)
		if !(low > 0 && low < high && high <= 1) { // refuses NaN, too
			return refuse("tiering", "has a low of %v and a high of %v%s: want 0 < low < high ≤ 1",
				low, high, strings.TrimSuffix(" for tier "+tier, " for tier "))
		}
	}
	if !(t.RecencyWeight >= 0 && t.FrequencyWeight >= 0 && t.RecencyWeight+t.FrequencyWeight > 0 && t.RecencyWeight+t.FrequencyWeight < 1e15) {
		return refuse("tiering.recency_weight", "is %v beside a frequency_weight of %v: "+
			"want numbers that are not negative, not both 0", t.RecencyWeight, t.FrequencyWeight)
	}
	if t.PromoteWindow < 2*t.PromoteApart {
		return refuse("tiering.promote_window", "is %v: it must be at least twice promote_apart, %v", t.PromoteWindow, t.PromoteApart)
	}
	return nil
}

// refuse returns an fsapi.Invalid error about a key. The message begins with the key.
func refuse(key, format string, args ...any) error {
	return &keyError{key, fsapi.Errorf(fsapi.Invalid, key+" "+format, args...)}
}

func oneOf(key, value string, allowed ...string) error {
	if slices.Contains(allowed, value) {
		return nil
	}
	return refuse(key, "is %q: want %s", value, strings.Join(allowed, ", "))
}

func (v *Volume) validate() error {
	if v.Name == "" || len(v.Name) > 64 || strings.ContainsAny(v.Name, "/ \t\n") || strings.HasPrefix(v.Name, ".") {
		return refuse("volume.name", "is %q: want 1 to 64 bytes without slashes and spaces, not starting with a dot", v.Name)
	}
	if _, err := policy.Parse(v.Policy); err != nil {
		return &keyError{"volume.policy", fsapi.Wrap(fsapi.Invalid, err, "volume.policy")}
	}
	if _, err := fsapi.ParseCipher(v.Cipher); err != nil && v.Cipher != AutoCipher {
		return &keyError{"volume.cipher", fsapi.Wrap(fsapi.Invalid, err, "volume.cipher")}
	}
	if _, err := chunkid.Parse(v.Hash); err != nil {
		return &keyError{"volume.hash", fsapi.Wrap(fsapi.Invalid, err, "volume.hash")}
	}
	return nil
}

func (c *Config) validateFormat() error {
	switch {
	case c.Data.MaxFormat != 0 && c.Data.MaxFormat < 14:
		return refuse("data.max_format", "is %d: want 14 or more, or 0 for the newest", c.Data.MaxFormat)
	case c.Data.MaxFormat == 14 && c.Volume.Hash == chunkid.BLAKE3.String():
		return refuse("volume.hash", "is blake3, which needs format 15: remove it or data.max_format")
	}
	return nil
}

func (e *Engine) validate() error {
	switch {
	case oneOf("engine.kind", e.Kind, "pebble", "bucket", "tikv") != nil:
		return oneOf("engine.kind", e.Kind, "pebble", "bucket", "tikv")
	case e.TiKV() && !strings.HasPrefix(e.URL, "tikv://"):
		return refuse("engine.url", "is %q: want tikv://PD1:2379,PD2:2379/NAME, with the addresses of PD and a name for this store", e.URL)
	case e.Bucket() && strings.HasPrefix(e.URL, "tikv://"):
		return refuse("engine.url", "is a TiKV cluster, but engine.kind is bucket: want kind tikv")
	case e.GC != 0 && (!e.TiKV() || e.GC < 10*time.Minute):
		return refuse("engine.gc", "is %v, and engine.kind is %s: want 0, or at least 10m with kind tikv", e.GC, e.Kind)
	case !e.TiKV() && e.TLSCA+e.TLSCert+e.TLSKey != "":
		return refuse("engine.tls_ca", "or tls_cert or tls_key is set, but engine.kind is %s", e.Kind)
	case e.Bucket() && e.URL == "":
		return refuse("engine.url", "is empty: want the URL of a bucket, as in s3://BUCKET/PREFIX")
	case !e.Shared() && e.URL != "":
		return refuse("engine.url", "is set, but engine.kind is %s", e.Kind)
	case e.ReadOnly && !e.Bucket():
		return refuse("engine.read_only", "is set, but engine.kind is %s: only what is in a bucket can be followed", e.Kind)
	case e.Lease && !e.Bucket():
		return refuse("engine.single_writer_lease", "is set, but engine.kind is %s", e.Kind)
	case e.Cache < 16<<20:
		return refuse("engine.cache", "is %v: want at least 16MiB", e.Cache)
	}
	return nil
}

// validateKeys checks the names of the keys that wrap the keyring, and that each key service has its required
// options. Their values are checked when its client is created.
func (c *Config) validateKeys() error {
	seen := map[string]bool{"password": true, "file": true}
	for i, k := range c.KMS {
		switch {
		case k.Name == "" || len(k.Name) > 64 || strings.ContainsAny(k.Name, ", \t\n"):
			return refuse("kms "+strconv.Itoa(i+1)+": name", "is %q: want 1 to 64 bytes without commas and spaces", k.Name)
		case seen[k.Name]:
			return refuse("kms "+strconv.Quote(k.Name)+": name", "is taken: two wrappings cannot have one name")
		case k.Provider != "transit" && k.Provider != "aws":
			return refuse("kms "+strconv.Quote(k.Name)+": provider", "is %q: want transit or aws", k.Provider)
		case k.Key == "":
			return refuse("kms "+strconv.Quote(k.Name)+": key", "is not set: name the key in that service")
		case k.Provider == "transit" && k.Address == "":
			return refuse("kms "+strconv.Quote(k.Name)+": address", "is not set: want https://HOST:PORT")
		case k.Provider == "aws" && k.Region == "":
			return refuse("kms "+strconv.Quote(k.Name)+": region", "is not set: want one such as eu-central-1")
		}
		seen[k.Name] = true
	}
	if c.Keys.File != "" && !filepath.IsAbs(c.Keys.File) {
		return refuse("keys.file", "is %q: want an absolute path", c.Keys.File)
	}
	for _, name := range c.Keys.Names() {
		if !seen[name] {
			return refuse("keys.wrap", "names %q: want password, file or the name of a [[kms]]", name)
		}
		if name == "file" && c.Keys.File == "" {
			return refuse("keys.wrap", "names file, but keys.file is not set")
		}
	}
	if len(c.Keys.Names()) == 0 {
		return refuse("keys.wrap", "is empty: something must open the keyring")
	}
	return nil
}

func validateWebhooks(list []Webhook) error {
	seen := map[string]bool{}
	for i, w := range list {
		key := "webhook " + strconv.Itoa(i+1)
		u, err := url.Parse(w.URL)
		switch {
		case w.Name == "" || len(w.Name) > 64 || strings.ContainsAny(w.Name, ": /\t\n"):
			return refuse(key+": name", "is %q: want 1 to 64 bytes without : / and spaces", w.Name)
		case seen[w.Name]:
			return refuse(key+": name", "is %q, which another entry already has", w.Name)
		case err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https":
			return refuse(key+": url", "is %q: want http:// or https://", w.URL)
		case w.TokenFile != "" && !filepath.IsAbs(w.TokenFile):
			return refuse(key+": token_file", "is %q: want an absolute path", w.TokenFile)
		}
		seen[w.Name] = true
	}
	return nil
}

// Names splits Wrap into its names.
func (k *Keys) Names() []string {
	return strings.FieldsFunc(k.Wrap, func(r rune) bool { return r == ',' || r == ' ' })
}

func validateDrives(drives []Drive) error {
	seen := map[string]bool{}
	for i, d := range drives {
		key := "drive " + strconv.Itoa(i+1)
		if d.Name != "" {
			key = "drive " + strconv.Quote(d.Name)
		}
		switch {
		case d.Name == "":
			return refuse(key+": name", "is missing")
		case seen[d.Name]:
			return refuse(key+": name", "is given to two drives")
		case !filepath.IsAbs(d.Path) && !strings.Contains(d.Path, "://"):
			return refuse(key+": path", "is %q: want an absolute path of a directory, or the URL of a bucket as in s3://BUCKET/PREFIX", d.Path)
		case !policy.ValidTier(d.Tier):
			return refuse(key+": tier", "is %q: want hot, warm or cold", d.Tier)
		case d.Reserve < 0:
			return refuse(key+": reserve", "is negative")
		case d.Quota < 0 || d.Rate < 0 || d.Calls < 0 || d.Deadline < 0:
			return refuse(key, "has a negative quota, rate, calls or deadline: 0 is none")
		case d.Cache < 0 || d.Cache > 0 && d.Cache < MinCache:
			return refuse(key+": cache", "is %v: want 0 (none) or at least %v", d.Cache, MinCache)
		}
		if _, err := units.ParseTimetable(d.RateSchedule); err != nil {
			return refuse(key+": rate_schedule", "is not valid: %v", err)
		}
		seen[d.Name] = true
	}
	return nil
}

func (d *Discovery) validate() error {
	if len(d.Name) > 63 || strings.ContainsAny(d.Name, "\x00\n") {
		return refuse("discovery.name", "is %q: want at most 63 bytes on one line", d.Name)
	}
	return nil
}

func (r *Rest) validate() error {
	if err := checkCertificate("rest", r.TLSCert, r.TLSKey); err != nil {
		return err
	}
	return checkListen("rest", r.Listen, "off")
}

func (s *S3) validate() error {
	if err := checkCertificate("s3", s.TLSCert, s.TLSKey); err != nil {
		return err
	}
	if s.Region == "" {
		return refuse("s3.region", "is empty: want a name such as us-east-1")
	}
	for _, name := range s.WebsiteDomains {
		if name == "" || strings.ContainsAny(name, ":/* ") {
			return refuse("s3.website_domains", "has %q: want names such as web.example.org, without a port", name)
		}
		if slices.ContainsFunc(s.Domains, func(d string) bool { return strings.EqualFold(d, name) }) {
			return refuse("s3.website_domains", "has %q, which is in s3.domains too: websites need a name of their own", name)
		}
	}
	for _, origin := range s.CORSOrigins {
		_, host, _ := strings.Cut(origin, "://")
		if origin != "*" && (host == "" || strings.ContainsAny(host, "/? ") || strings.Count(origin, "*") > 1) {
			return refuse("s3.cors_origins", "has %q: want origins such as https://app.example.org, without a path and with one * at most, or '*'", origin)
		}
	}
	if !slices.Contains([]string{"", "auto", "volumes", "directories"}, s.NewBuckets) {
		return refuse("s3.new_buckets", "is %q: want auto, volumes or directories", s.NewBuckets)
	}
	return checkListen("s3", s.Listen, "off", "auto")
}

func (w *WebDAV) validate() error {
	if err := checkCertificate("webdav", w.TLSCert, w.TLSKey); err != nil {
		return err
	}
	return checkListen("webdav", w.Listen, "off", "auto")
}

func (n *NBD) validate() error {
	switch {
	case n.ClientCA != "" && n.TLSCert == "":
		return refuse("nbd.client_ca", "is set, but nbd.tls_cert is not: clients show certificates over TLS only")
	case n.ClientCA != "" && !filepath.IsAbs(n.ClientCA):
		return refuse("nbd.client_ca", "is %q: want an absolute path", n.ClientCA)
	}
	if err := checkCertificate("nbd", n.TLSCert, n.TLSKey); err != nil {
		return err
	}
	return checkListen("nbd", n.Listen, "off")
}

func (n *NineP) validateToken() error {
	if n.TokenFile != "" && !filepath.IsAbs(n.TokenFile) {
		return refuse("ninep.token_file", "is %q: want an absolute path", n.TokenFile)
	}
	return nil
}

// exportProblems validates exports, without checking that their directories exist.
func exportProblems(list []Export) (errs []error) {
	seen := map[string]bool{}
	for i, e := range list {
		key := "export " + strconv.Itoa(i+1)
		clean := path.Clean("/" + e.Path)
		switch {
		case e.Path == "": // not taken for /, which is everything
			errs = append(errs, refuse(key+": path", "is missing: want a directory such as /photos, or / for everything"))
		case seen[clean]:
			errs = append(errs, refuse(key+": path", "is %q, which another export already has: name all its clients in one", e.Path))
		default:
			seen[clean] = true
		}
		if err := oneOf(key+": squash", e.Squash, "root", "none", "all"); err != nil {
			errs = append(errs, err)
		}
		for _, c := range e.Clients {
			if !isClient(c) {
				errs = append(errs, refuse(key+": clients",
					"has %q: want an address, a network such as 192.168.1.0/24, the name of a host, or * for everybody", c))
			}
		}
	}
	return errs
}

// isClient reports whether c is a valid entry in an export's clients.
func isClient(c string) bool {
	if _, err := netip.ParseAddr(c); err == nil || c == "*" {
		return true
	}
	if _, err := netip.ParsePrefix(c); err == nil {
		return true
	}
	// A name without a letter is a mistyped address, not a host name.
	return strings.ContainsFunc(c, unicode.IsLetter) && !strings.ContainsFunc(c, func(r rune) bool {
		return r != '-' && r != '.' && r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r)
	})
}

// checkCertificate checks a door's tls_cert and tls_key.
func checkCertificate(section, cert, key string) error {
	switch {
	case (cert == "") != (key == ""):
		return refuse(section+".tls_cert", "is %q and %s.tls_key is %q: want both or neither", cert, section, key)
	case cert != "" && !filepath.IsAbs(cert):
		return refuse(section+".tls_cert", "is %q: want an absolute path", cert)
	case key != "" && !filepath.IsAbs(key):
		return refuse(section+".tls_key", "is %q: want an absolute path", key)
	}
	return nil
}

// checkListen checks that at is HOST:PORT or one of words.
func checkListen(section, at string, words ...string) error {
	if slices.Contains(words, at) {
		return nil
	}
	_, port, err := net.SplitHostPort(at)
	if err == nil {
		_, err = strconv.ParseUint(port, 10, 16)
	}
	if err != nil {
		return refuse(section+".listen", "is %q: want %s", at, strings.Join(append([]string{"HOST:PORT with a port of 0 to 65535"}, words...), ", or "))
	}
	return nil
}

func (t *TLS) validate() error {
	if err := oneOf("tls.mode", t.Mode, "off", "own", "files", "acme"); err != nil {
		return err
	}
	for _, k := range []struct {
		key, mode string
		set       bool
	}{
		{"cert", "files", t.Cert != ""}, {"key", "files", t.Key != ""}, {"names", "own", len(t.Names) > 0},
		{"domains", "acme", len(t.Domains) > 0}, {"http", "acme", t.HTTP != ""}, {"email", "acme", t.Email != ""},
	} {
		if k.set && t.Mode != k.mode {
			return refuse("tls."+k.key, "is set, but tls.mode is %s: want %s", t.Mode, k.mode)
		}
	}
	switch {
	case t.Mode == "files" && !filepath.IsAbs(t.Cert):
		return refuse("tls.cert", "is %q: want an absolute path", t.Cert)
	case t.Mode == "files" && !filepath.IsAbs(t.Key):
		return refuse("tls.key", "is %q: want an absolute path", t.Key)
	case t.Mode == "acme" && len(t.Domains) == 0:
		return refuse("tls.domains", "is empty: want the names of the server in the DNS")
	case t.Mode == "acme" && !strings.HasPrefix(t.Directory, "https://"):
		return refuse("tls.directory", "is %q: want a URL that begins with https://", t.Directory)
	}
	return t.checkNames()
}

// checkNames checks the names for the certificate, and the address for HTTP-01 challenges.
func (t *TLS) checkNames() error {
	for _, name := range append(slices.Clone(t.Names), t.Domains...) {
		ip := net.ParseIP(name) != nil
		if ip && t.Mode == "acme" || !ip && (name == "" || len(name) > 253 || strings.ContainsFunc(name, func(r rune) bool {
			return r != '-' && r != '.' && r != '_' && (r < '0' || r > '9') && (r < 'a' || r > 'z')
		})) {
			key := map[string]string{"own": "tls.names", "acme": "tls.domains"}[t.Mode]
			return refuse(key, "has %q: want names such as nas.example.org, in lower case", name)
		}
	}
	if t.HTTP == "" {
		return nil
	}
	if _, _, err := net.SplitHostPort(t.HTTP); err != nil {
		return refuse("tls.http", "is %q: want HOST:PORT, or :80 for all addresses", t.HTTP)
	}
	return nil
}

func (o *OIDC) validate() error {
	if o.Issuer == "" {
		return nil
	}
	u, err := url.Parse(o.Issuer)
	switch {
	case err != nil || u.Host == "" || u.Scheme != "https" && (u.Scheme != "http" || u.Hostname() != "127.0.0.1"):
		return refuse("oidc.issuer", "is %q: want a URL that begins with https://", o.Issuer)
	case o.ClientID == "":
		return refuse("oidc.client_id", "is empty: tokens for any other service would let people in")
	case o.UserClaim == "" || o.PolicyClaim == "":
		return refuse("oidc.user_claim", "or oidc.policy_claim is empty: want the names of claims")
	}
	for _, domain := range o.AllowedDomains {
		if domain == "" || strings.ContainsAny(domain, "@*/ ") || domain[0] == '.' {
			return refuse("oidc.allowed_domains", "has %q: want a domain such as example.org, and each subdomain by itself", domain)
		}
	}
	for _, rule := range o.AllowedClaims {
		if claim, value, _ := strings.Cut(rule, "="); claim == "" || value == "" || strings.TrimSpace(claim) != claim {
			return refuse("oidc.allowed_claims", "has %q: want CLAIM=VALUE, such as groups=family", rule)
		}
	}
	return nil
}

func (b *Backup) validate() error {
	for i, where := range b.To {
		switch {
		case slices.Contains(b.To[:i], where):
			return refuse("backup.to", "has %q twice", where)
		case !strings.Contains(where, "://") && !filepath.IsAbs(where):
			return refuse("backup.to", "has %q: want the absolute path of a directory or the URL of a bucket", where)
		}
	}
	return nil
}

// checkSizes checks the range of each size.
func (c *Config) checkSizes() error {
	for _, s := range []struct {
		key      string
		v        Size
		min, max Size
	}{
		{"memory.limit", c.Memory.Limit, 0, 1 << 50},
		{"cache.chunks", c.Cache.Chunks, 1 << 20, 1 << 50},
		{"cache.metadata", c.Cache.Metadata, 1 << 20, 1 << 50},
		{"read.ahead", c.Read.Ahead, 0, 1 << 30},
		{"read.prefetch", c.Read.Prefetch, 0, 1 << 40},
		{"fuse.read_ahead", c.Fuse.ReadAhead, 0, 1 << 30},
		{"write.dirty", c.Write.Dirty, 16 << 20, 1 << 50},
		{"write.inline", c.Write.Inline, 0, 64 << 10},
		{"journal.max", c.Journal.Max, 0, 8 << 20},
		{"journal.pack", c.Journal.Pack, 1 << 20, 1 << 40},
		{"segment.size", c.Segment.Size, 1 << 20, 64 << 20},
		{"tiering.promote_rate", c.Tiering.PromoteRate, 64 << 10, 1 << 50},
		{"scrub.download", c.Scrub.Download, 0, 1 << 50},
		{"tiering.gather", c.Tiering.Gather, 1 << 20, 1 << 50},
		{"disk_cache.page", c.DiskCache.Page, 16 << 10, 4 << 20},
		{"disk_cache.bucket", c.DiskCache.Bucket, 0, 1 << 50},
		{"disk_cache.thumbnails", c.DiskCache.Thumbnails, 0, 16 << 30},
		{"nfs.memory", c.NFS.Memory, 4 << 20, 1 << 40},
		{"ninep.memory", c.NineP.Memory, 4 << 20, 1 << 40},
		{"jobs.rate", c.Jobs.Rate, 0, 1 << 50},
		{"backup.group", c.Backup.Group, 64 << 10, 64 << 20},
		{"backup.keep_bytes", c.Backup.KeepBytes, 0, 1 << 50},
		{"backup.checkpoint", c.Backup.Checkpoint, 1 << 20, 1 << 40},
	} {
		if s.v < s.min || s.v > s.max {
			return refuse(s.key, "is %v: want %v to %v", s.v, s.min, s.max)
		}
	}
	return nil
}

// checkDurations checks the range of each duration.
func (c *Config) checkDurations() error {
	for _, d := range []struct {
		key      string
		v        time.Duration
		min, max time.Duration
	}{
		{"fuse.restart_timeout", c.Fuse.RestartTimeout, 0, 24 * time.Hour},
		{"fuse.entry_timeout", c.Fuse.EntryTimeout, 0, 24 * time.Hour},
		{"fuse.attr_timeout", c.Fuse.AttrTimeout, 0, 24 * time.Hour},
		{"engine.lease_term", c.Engine.Term, time.Second, time.Hour},
		{"keys.wait", c.Keys.Wait, 0, time.Hour},
		{"read.outage_wait", c.Read.OutageWait, 0, 365 * 24 * time.Hour},
		{"write.flush_age", c.Write.FlushAge, 10 * time.Millisecond, time.Hour},
		{"journal.pack_age", c.Journal.PackAge, time.Second, 24 * time.Hour},
		{"scrub.shallow", c.Scrub.Shallow, 0, 10 * 365 * 24 * time.Hour},
		{"scrub.deep", c.Scrub.Deep, 0, 10 * 365 * 24 * time.Hour},
		{"repair.after", c.Repair.After, 0, 365 * 24 * time.Hour},
		{"jobs.orphans", c.Jobs.Orphans, 0, 10 * 365 * 24 * time.Hour},
		{"jobs.rebalance", c.Jobs.Rebalance, 0, 365 * 24 * time.Hour},
		{"gc.delay", c.GC.Delay, 0, 90 * 24 * time.Hour},
		{"gc.grace", c.GC.Grace, 0, 365 * 24 * time.Hour},
		{"gc.defrag_after", c.GC.DefragAfter, 0, 365 * 24 * time.Hour},
		{"gc.interval", c.GC.Interval, time.Second, 24 * time.Hour},
		{"tiering.min_age", c.Tiering.MinAge, time.Second, 90 * 24 * time.Hour},
		{"tiering.promote_window", c.Tiering.PromoteWindow, 2 * time.Second, 30 * 24 * time.Hour},
		{"tiering.promote_apart", c.Tiering.PromoteApart, time.Second, 24 * time.Hour},
		{"tiering.gather_age", c.Tiering.GatherAge, time.Minute, 7 * 24 * time.Hour},
		{"tiering.upload_age", c.Tiering.UploadAge, 0, time.Hour},
		{"backup.keep", c.Backup.Keep, 0, 10 * 365 * 24 * time.Hour},
		{"backup.age", c.Backup.Age, 10 * time.Millisecond, 24 * time.Hour},
		{"nfs.grace", c.NFS.Grace, time.Second, time.Hour},
		{"nfs.lease", c.NFS.Lease, 2 * time.Second, 10 * time.Minute},
	} {
		if d.v < d.min || d.v > d.max {
			return refuse(d.key, "is %v: want %v to %v", d.v, d.min, d.max)
		}
	}
	return nil
}

func (c *Config) checkNumbers() error {
	for _, n := range []struct {
		key      string
		v        int
		min, max int
	}{
		{"cache.inodes", c.Cache.Inodes, 100, 100_000_000},
		{"tiering.promote_reads", c.Tiering.PromoteReads, 2, 100},
		{"jobs.running", c.Jobs.Running, 1, 16},
		{"nfs.connections", c.NFS.Connections, 1, 100_000},
		{"ninep.connections", c.NineP.Connections, 1, 100_000},
		{"write.flushers", c.Write.Flushers, 1, 64},
		{"write.workers", c.Write.Workers, 0, 1024},
	} {
		if n.v < n.min || n.v > n.max {
			return refuse(n.key, "is %d: want %d to %d", n.v, n.min, n.max)
		}
	}
	if !(c.Scrub.Sample >= 0 && c.Scrub.Sample <= 1) {
		return refuse("scrub.sample", "is %v: want 0 to 1, as in 0.05 for 5 %%", c.Scrub.Sample)
	}
	if least := 2 * c.Segment.Size; c.Scrub.Download > 0 && c.Scrub.Download < least { // the metadata may take half
		return refuse("scrub.download", "is %v: want 0, or at least %v, since a scrub reads whole segments", c.Scrub.Download, least)
	}
	if !(c.GC.Ratio >= 0 && c.GC.Ratio <= 0.95) { // refuses NaN, too
		return refuse("gc.ratio", "is %v: want 0 to 0.95", c.GC.Ratio)
	}
	return nil
}

// checkRelations checks the remaining constraints, mostly between keys.
func (c *Config) checkRelations() error {
	if c.DiskCache.Page&(c.DiskCache.Page-1) != 0 {
		return refuse("disk_cache.page", "is %v: want a power of two", c.DiskCache.Page)
	}
	if c.DiskCache.Dir != "" && !filepath.IsAbs(c.DiskCache.Dir) {
		return refuse("disk_cache.dir", "is %q: want an absolute path", c.DiskCache.Dir)
	}
	if c.Journal.Pack < c.Journal.Max {
		return refuse("journal.pack", "is %v: it must be at least journal.max, %v", c.Journal.Pack, c.Journal.Max)
	}
	if c.Backup.Checkpoint < c.Backup.Group {
		return refuse("backup.checkpoint", "is %v: it must be at least backup.group, %v", c.Backup.Checkpoint, c.Backup.Group)
	}
	return c.checkMemory()
}
