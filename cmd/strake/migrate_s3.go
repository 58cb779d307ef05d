package main

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/s3migrate"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
)

// migrateS3Flags are the flags of strake migrate that only buckets have.
type migrateS3Flags struct {
	Alias     string `help:"For s3://: the source and its keys, as an alias of mc." placeholder:"NAME"`
	From      string `help:"For s3://: the address of the source. Its keys are in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or in --keys-file." placeholder:"URL"`
	KeysFile  string `help:"For --from: a file with those variables, or MINIO_ROOT_USER and MINIO_ROOT_PASSWORD, as NAME=VALUE lines." type:"path" placeholder:"FILE"`
	IAM       string `name:"iam" help:"For s3://: first import the users, keys, groups and policies in this file of mc admin cluster iam export." type:"path" placeholder:"FILE"`
	Replace   bool   `help:"For --iam: also update imported users, keys, groups and policies that were changed in Strake."`
	RootUser  string `help:"For --iam: name of MinIO's root user, which the export lacks. The user gets the policy readwrite, and keeps their service accounts." placeholder:"NAME"`
	Owner     string `help:"For s3://: the administrator who owns the new buckets (default: admin)." placeholder:"USER"`
	To        string `help:"For s3://: the address of Strake's S3 endpoint (default: the one that the server names)." placeholder:"URL"`
	Overwrite bool   `help:"For s3://: replace objects, tags and settings that clients have changed in Strake with those of the source."`
}

const bucketScheme = "s3://"

func isBucketURL(p string) bool { return strings.HasPrefix(p, bucketScheme) }

// buckets runs 'strake migrate s3://'.
func (c *migrateCmd) buckets(g *globals) error {
	rep := bucketReport{DryRun: c.DryRun}
	screen := &bucketScreen{bar: newProgress(g), start: time.Now()}
	o, err := c.bucketOptions(g)
	if err != nil {
		return err
	}
	var spool findingSpool
	defer spool.close()
	if o.Report = spool.add; !g.JSON {
		o.Report, o.OnChange = screen.finding, func(action, what string) { screen.line(g.out.w, action+" "+what) }
	}
	o.KeepDeleted = func() bool { return c.Update }
	if !c.Update && !c.Overwrite && !c.DryRun && interactive(g) {
		o.KeepDeleted = sync.OnceValue(func() bool {
			return !screen.ask(g, "Objects that an earlier run copied have since been deleted in Strake. Copy them again?")
		})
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
	failures := rep.Failed + int64(leftOut)
	if c.verifies() {
		rep.judge(failures, len(o.Buckets) == 0, c.IAM != "")
		if *rep.Erasable && run.MayHideKeys() {
			rep.verdict += " But first copy any key a/b that your clients wrote beside a key a: MinIO does not list those."
		}
	}
	if !g.JSON {
		rep.print(g.out.w)
	} else if err := spool.writeReport(g.out.w, &rep); err != nil {
		return err
	}
	if failures > 0 {
		return fsapi.Errorf(fsapi.Other, "the migration is not complete: see the %s above", number(failures, "error"))
	}
	return c.checkVerdict(g, rep.Erasable)
}

// copyAll imports the users, whom bucket policies may name, and then the buckets.
func (c *migrateCmd) copyAll(g *globals, run *s3migrate.Run, screen *bucketScreen) (leftOut int, err error) {
	to := s3migrate.Server{URL: c.To}
	if to.URL == "" {
		if to.URL, err = s3Address(g); err != nil {
			return 0, err
		}
	}
	key, release, err := borrowKey(g.ctx, g.client(), clock.Real, c.Owner)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, release()) }()
	to.AccessKey, to.SecretKey = key.ID, key.Secret
	if err := run.Check(g.ctx, to); err != nil {
		return 0, err
	}
	if c.IAM != "" {
		users := userImportCmd{File: c.IAM, DryRun: c.DryRun, Replace: c.Replace, RootUser: c.RootUser, source: run.Server()}
		if leftOut, err = users.run(g); err != nil {
			return 0, err
		}
	}
	defer screen.follow(g.ctx, run)()
	return leftOut, run.Do(g.ctx, to)
}

func withTrustHint(err error) error {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("%w: name a file with the certificate of its authority with --ca", err)
	}
	return err
}

func (c *migrateCmd) bucketOptions(g *globals) (o s3migrate.Options, err error) {
	o = s3migrate.Options{Workers: c.Workers, DryRun: c.DryRun, Verify: c.verifies(), Overwrite: c.Overwrite, Delete: c.Delete, Quotas: bucketQuotas{g}}
	if (c.Replace || c.RootUser != "") && c.IAM == "" {
		return o, fsapi.Errorf(fsapi.Invalid, "--replace and --root-user are for the users of --iam FILE; --overwrite replaces objects and settings")
	}
	if c.Volume != "" || c.Checksum || c.Journal != "" || c.VerifyOnly || c.ForgetMounts || len(c.Exclude)+len(c.ExcludeFrom) > 0 {
		return o, fsapi.Errorf(fsapi.Invalid, "--volume, --checksum, --journal, --verify-only, --forget-mounts and --exclude are for local directories; "+
			"a bucket goes to the volume of its name, if there is one")
	}
	for _, p := range c.Paths {
		name := strings.TrimSuffix(strings.TrimPrefix(p, bucketScheme), "/")
		if !isBucketURL(p) || strings.ContainsAny(name, "/:@") || name == "" && len(c.Paths) > 1 {
			return o, fsapi.Errorf(fsapi.Invalid,
				"name whole buckets as s3://BUCKET, or all as s3://, and their server with --alias or --from; they keep their names")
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
	pem, err := textfile.Read(file)
	if err != nil {
		return nil, err
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	if !roots.AppendCertsFromPEM(textfile.Decode(pem)) {
		return nil, fsapi.Errorf(fsapi.Invalid, "%s has no PEM certificate", file)
	}
	return roots, nil
}

func s3Address(g *globals) (string, error) {
	l, err := client.Invoke(g.ctx, g.client(), apiv1.ListDoors, api.Empty{})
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

// bucketQuotas implements s3migrate.Quotas.
type bucketQuotas struct{ g *globals }

// find returns the quota of a bucket, which is a directory or else a volume.
func (q bucketQuotas) find(ctx context.Context, bucket string) (api.PathReq, api.Quota, error) {
	at := api.PathReq{Path: "/" + bucket}
	is, err := client.Invoke(ctx, q.g.client(), apiv1.ShowQuota, at)
	if errors.Is(err, fsapi.NotExist) {
		at = api.PathReq{Volume: bucket, Path: "/"}
		is, err = client.Invoke(ctx, q.g.client(), apiv1.ShowQuota, at)
	}
	return at, is, err
}

// Quota implements s3migrate.Quotas.
func (q bucketQuotas) Quota(ctx context.Context, bucket string) (int64, error) {
	_, is, err := q.find(ctx, bucket)
	return is.Bytes, err
}

// SetQuota implements s3migrate.Quotas.
func (q bucketQuotas) SetQuota(ctx context.Context, bucket string, bytes int64) error {
	at, is, err := q.find(ctx, bucket)
	if err == nil {
		_, err = client.Invoke(ctx, q.g.client(), apiv1.SetQuota, api.QuotaSet{Volume: at.Volume, Path: at.Path, Bytes: bytes, Inodes: is.Inodes})
	}
	return err
}
