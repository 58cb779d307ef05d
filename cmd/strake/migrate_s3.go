package main

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/s3migrate"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

// migrateS3Flags are the flags of strake migrate that only buckets have.
type migrateS3Flags struct {
	Alias     string `help:"For s3://: the source and its keys, as an alias of mc." placeholder:"NAME"`
	From      string `help:"For s3://: the address of the source. Its keys are in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or in --keys-file." placeholder:"URL"`
	KeysFile  string `help:"For --from: a file with those variables, or MINIO_ROOT_USER and MINIO_ROOT_PASSWORD, as NAME=VALUE lines." type:"path" placeholder:"FILE"`
	IAM       string `name:"iam" help:"For s3://: first import the users, keys, groups and policies in this file of mc admin cluster iam export." type:"path" placeholder:"FILE"`
	Owner     string `help:"For s3://: the administrator who owns the new buckets (default: admin)." placeholder:"USER"`
	To        string `help:"For s3://: the address of Strake's S3 door (default: the one that the server names)." placeholder:"URL"`
	Overwrite bool   `help:"For s3://: replace objects, tags and settings that clients have changed in Strake with those of the source."`
}

const (
	bucketScheme = "s3://"
	// firstUser is the administrator that a new server has.
	firstUser = "admin"
	// migrateKeyLife ends the key of a run that was killed. Nobody knows its secret.
	migrateKeyLife = 30 * 24 * time.Hour
	// maxFindings bounds the findings in JSON, and is no limit to those that are printed.
	maxFindings = 10_000
)

func isBucketURL(p string) bool { return strings.HasPrefix(p, bucketScheme) }

// bucketReport is what a migration of buckets did, for programs.
type bucketReport struct {
	DryRun    bool                `json:"dry_run,omitempty"`
	Buckets   int64               `json:"buckets"`
	Versions  int64               `json:"versions"`
	Markers   int64               `json:"delete_markers"`
	Bytes     int64               `json:"bytes"`
	Unchanged int64               `json:"unchanged"`
	Updated   int64               `json:"updated"`
	Deleted   int64               `json:"deleted"`
	Verified  int64               `json:"verified"`
	Failed    int64               `json:"failed"`
	Seconds   float64             `json:"seconds"`
	Findings  []s3migrate.Finding `json:"findings"`
}

// buckets is strake migrate s3://.
func (c *migrateCmd) buckets(g *globals) error {
	rep := bucketReport{DryRun: c.DryRun, Findings: []s3migrate.Finding{}}
	screen := &bucketScreen{bar: newProgress(g), start: time.Now()}
	o, err := c.bucketOptions(g)
	if err != nil {
		return err
	}
	o.Report = screen.finding
	if g.JSON {
		o.Report = func(f s3migrate.Finding) {
			if len(rep.Findings) < maxFindings {
				rep.Findings = append(rep.Findings, f)
			}
		}
	} else {
		o.Say = func(action, what string) { screen.line(g.out.w, action+" "+what) }
	}
	run, err := s3migrate.Open(g.ctx, o)
	if err != nil {
		return withTrustHint(err)
	}
	defer run.Close()
	leftOut, err := c.copyAll(g, run, screen)
	if err != nil {
		return withTrustHint(err)
	}
	rep.count(run, time.Since(screen.start))
	if err := g.out.value(rep, rep.print); err != nil {
		return err
	}
	if n := rep.Failed + int64(leftOut); n > 0 {
		return fsapi.Errorf(fsapi.Other, "the migration is not complete: see the %s above", number(n, "error"))
	}
	return nil
}

// copyAll imports the users, whom bucket policies may name, and then the buckets.
func (c *migrateCmd) copyAll(g *globals, run *s3migrate.Run, screen *bucketScreen) (leftOut int, err error) {
	to := s3migrate.Server{URL: c.To}
	if to.URL == "" {
		if to.URL, err = s3Address(g); err != nil {
			return 0, err
		}
	}
	if c.IAM != "" {
		if leftOut, err = importIAM(g, c.IAM, c.DryRun); err != nil {
			return 0, err
		}
	}
	key, release, err := c.borrowKey(g)
	if err != nil {
		return 0, err
	}
	to.AccessKey, to.SecretKey = key.ID, key.Secret
	stop := screen.follow(g.ctx, run)
	err = run.Do(g.ctx, to)
	stop()
	return leftOut, errors.Join(err, release())
}

func withTrustHint(err error) error {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("%w: name a file with the certificate of its authority with --ca", err)
	}
	return err
}

func (c *migrateCmd) bucketOptions(g *globals) (o s3migrate.Options, err error) {
	o = s3migrate.Options{Workers: c.Workers, DryRun: c.DryRun, Verify: c.Verify, Overwrite: c.Overwrite}
	o.SetQuota = func(ctx context.Context, bucket string, bytes int64) error { return c.setQuota(ctx, g, bucket, bytes) }
	if c.Volume != "" || c.Checksum || c.Journal != "" {
		return o, fsapi.Errorf(fsapi.Invalid, "--volume, --checksum and --journal are for local directories; a bucket goes to the volume of its name, if there is one")
	}
	for _, p := range c.Paths {
		name := strings.TrimSuffix(strings.TrimPrefix(p, bucketScheme), "/")
		if !isBucketURL(p) || strings.ContainsAny(name, "/:@") || name == "" && len(c.Paths) > 1 {
			return o, fsapi.Errorf(fsapi.Invalid, "name whole buckets as s3://BUCKET, or all as s3://, and their server with --alias or --from; they keep their names")
		}
		if name != "" {
			o.Buckets = append(o.Buckets, name)
		}
	}
	if o.Source, err = c.source(); err != nil || g.CA == "" {
		return o, err
	}
	o.Roots, err = rootsWith(g.CA)
	return o, err
}

func (c *migrateS3Flags) source() (s3migrate.Server, error) {
	switch {
	case (c.Alias == "") == (c.From == ""), c.Alias != "" && c.KeysFile != "":
		return s3migrate.Server{}, fsapi.Errorf(fsapi.Invalid, "name the source either with --alias NAME of mc, or with --from URL and its keys")
	case c.Alias != "":
		return s3migrate.FromAlias(c.Alias, os.Getenv)
	case c.KeysFile != "":
		return s3migrate.FromFile(c.From, c.KeysFile)
	}
	return s3migrate.FromVariables(c.From, os.Getenv)
}

// rootsWith returns the system's certificates and those of a PEM file.
func rootsWith(file string) (*x509.CertPool, error) {
	pem, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	if !roots.AppendCertsFromPEM(pem) {
		return nil, fsapi.Errorf(fsapi.Invalid, "%s has no PEM certificate", file)
	}
	return roots, nil
}

func s3Address(g *globals) (string, error) {
	l, err := client.Call[api.Doors](g.ctx, g.client(), "GET", "/v1/doors", nil)
	if err != nil {
		return "", err
	}
	for _, d := range l.Doors {
		if d.Name == "s3" && d.URL != "" {
			return d.URL, nil
		}
	}
	return "", fsapi.Errorf(fsapi.Invalid, "the server's S3 door is off: turn it on with strake config set s3.listen=127.0.0.1:7421")
}

// borrowKey makes an access key of the owner for this run. release deletes it.
func (c *migrateCmd) borrowKey(g *globals) (key api.AccessKey, release func() error, err error) {
	req := api.AccessKeyCreate{User: cmp.Or(c.Owner, firstUser), Note: "strake migrate", Expires: time.Now().Add(migrateKeyLife)}
	key, err = client.Call[api.AccessKey](g.ctx, g.client(), "POST", "/v1/admin/access-keys", req)
	if errors.Is(err, fsapi.NotExist) {
		return key, nil, fmt.Errorf("%w: name an administrator with --owner", err)
	}
	return key, func() error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(g.ctx), time.Minute)
		defer cancel()
		_, err := client.Call[api.Empty](ctx, g.client(), "POST", "/v1/admin/access-keys/delete", api.Named{Name: key.ID})
		return err
	}, err
}

// setQuota gives a bucket, which is a directory or else a volume, a quota unless it has one.
func (c *migrateCmd) setQuota(ctx context.Context, g *globals, bucket string, bytes int64) error {
	at := api.PathReq{Path: "/" + bucket}
	is, err := client.Call[api.Quota](ctx, g.client(), "GET", "/v1/admin/quota", at)
	if errors.Is(err, fsapi.NotExist) {
		at = api.PathReq{Volume: bucket, Path: "/"}
		is, err = client.Call[api.Quota](ctx, g.client(), "GET", "/v1/admin/quota", at)
	}
	switch {
	case err != nil || is.Bytes == bytes:
		return err
	case is.Bytes != 0 && !c.Overwrite:
		return fmt.Errorf("it is %s at the source, and stays %s in Strake; --overwrite replaces it", size(bytes), size(is.Bytes))
	}
	_, err = client.Call[api.Quota](ctx, g.client(), "POST", "/v1/admin/quota", api.QuotaSet{Volume: at.Volume, Path: at.Path, Bytes: bytes, Inodes: is.Inodes})
	return err
}

func (r *bucketReport) count(run *s3migrate.Run, took time.Duration) {
	r.Buckets, r.Versions, r.Markers, r.Bytes = run.Buckets.Load(), run.Versions.Load(), run.Markers.Load(), run.Bytes.Load()
	r.Unchanged, r.Updated, r.Deleted = run.Unchanged.Load(), run.Updated.Load(), run.Deleted.Load()
	r.Verified, r.Failed, r.Seconds = run.Verified.Load(), run.Failed.Load(), took.Seconds()
}

func (r *bucketReport) print(w io.Writer) {
	did := "copied"
	if r.DryRun {
		did = "would copy"
	}
	fmt.Fprintf(w, "%s: %s %s, %s, and %s; %d unchanged; updated %d; deleted %d",
		number(r.Buckets, "bucket"), did, number(r.Versions, "version"), size(r.Bytes), number(r.Markers, "delete marker"), r.Unchanged, r.Updated, r.Deleted)
	if r.Verified > 0 {
		fmt.Fprintf(w, "; verified %d", r.Verified)
	}
	fmt.Fprintf(w, "; %d failed, in %.1f s\n", r.Failed, r.Seconds)
}

// bucketScreen prints findings between the lines of progress. Safe for concurrent use.
type bucketScreen struct {
	mu    sync.Mutex
	bar   *progress
	start time.Time
}

func (s *bucketScreen) line(w io.Writer, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bar.clear()
	inert.Fprintf(w, "%s\n", text)
}

func (s *bucketScreen) finding(f s3migrate.Finding) {
	text := "note: "
	if f.Failed {
		text = "error: "
	}
	if f.Key != "" {
		text += f.Bucket + "/" + f.Key + ": "
	} else if f.Bucket != "" {
		text += f.Bucket + ": "
	}
	s.line(os.Stderr, text+f.Text)
}

// follow shows progress until stop is called: on a terminal all the time, in a log once a minute.
func (s *bucketScreen) follow(ctx context.Context, run *s3migrate.Run) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	every := time.Minute
	if s.bar.live {
		every = 200 * time.Millisecond
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for clock.Sleep(ctx, clock.Real, every) == nil {
			bytes := run.Bytes.Load()
			text := fmt.Sprintf("%d of %d buckets done, %d versions copied, %d unchanged, %s/s,",
				run.Buckets.Load(), run.Total(), run.Versions.Load(), run.Unchanged.Load(), size(int64(float64(bytes)/time.Since(s.start).Seconds())))
			if !s.bar.live {
				s.line(os.Stderr, text+" "+size(bytes))
			}
			s.mu.Lock()
			s.bar.show(text, bytes, 0, size)
			s.mu.Unlock()
		}
	})
	return func() {
		cancel()
		wg.Wait()
		s.bar.clear()
	}
}
