package minio

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/strakefs/strake/internal/core/api"
)

// statement is "EFFECT ACTION,ACTION RESOURCE,RESOURCE [CONDITION]". In a bucket policy, @ is the bucket.
type statement string

func policyOf(bucket string, statements []statement) []byte {
	var list []map[string]any
	for _, s := range statements {
		f := strings.Fields(strings.ReplaceAll(string(s), "@", bucket))
		each := func(prefix, names string) []string {
			return strings.Split(prefix+strings.ReplaceAll(names, ",", ","+prefix), ",")
		}
		one := map[string]any{"Effect": f[0], "Action": each("s3:", f[1]), "Resource": each("arn:aws:s3:::", f[2])}
		if len(f) > 3 {
			one["Condition"] = json.RawMessage(f[3])
		}
		if bucket != "" {
			one["Principal"] = "*"
		}
		list = append(list, one)
	}
	text, _ := json.Marshal(map[string]any{"Version": "2012-10-17", "Statement": list}) // MinIO refuses an empty text
	return text
}

var (
	userPolicies = map[string][]statement{
		"all":           {"Allow * *"},
		"one-bucket":    {"Allow * team,team/*"},
		"objects-only":  {"Allow * team/*"},
		"reader":        {"Allow GetObject,ListBucket team,team/*"},
		"lists-all":     {"Allow GetObject,ListBucket team,team/*", "Allow ListAllMyBuckets *"},
		"located":       {"Allow GetObject,ListBucket team,team/*", "Allow GetBucketLocation *"},
		"no-listing":    {"Allow GetObject team/*"},
		"only-listing":  {"Allow ListBucket team"},
		"uploader":      {"Allow GetObject,ListBucket,PutObject,DeleteObject team,team/*"},
		"tagger":        {"Allow GetObject,ListBucket,PutObject,PutObjectTagging,GetObjectTagging team,team/*"},
		"tags-in-part":  {"Allow PutObject team/*", "Allow PutObjectTagging team/pub/*"},
		"folder":        {"Allow GetObject team/pub/*", `Allow ListBucket team {"StringLike":{"s3:prefix":"pub/*"}}`},
		"way-to-folder": {"Allow GetObject team/pub/*", `Allow ListBucket team {"StringEquals":{"s3:prefix":["","pub/"]}}`},
		"home":          {"Allow * team/${aws:username}/*", `Allow ListBucket team {"StringLike":{"s3:prefix":"${aws:username}/*"}}`},
		"from-here":     {`Allow PutObject team/* {"IpAddress":{"aws:SourceIp":"127.0.0.0/8"}}`},
		"by-name":       {`Allow GetObject team/* {"StringEquals":{"aws:username":"by-name"}}`},
		"no-tags":       {"Allow * *", "Deny PutObjectTagging team/*"},
		"no-deletes":    {"Allow * *", "Deny DeleteObject,DeleteObjectVersion team/*"},
		"no-history":    {"Allow * *", "Deny ListBucketVersions team"},
		"hidden":        {"Allow * *", "Deny * other,other/*"},
		"creator":       {"Allow CreateBucket *"},
	}
	bucketPolicies = map[string][]statement{
		"download": {"Allow GetBucketLocation,ListBucket @", "Allow GetObject @/*"},
		"website":  {"Allow GetObject,GetObjectTagging @/pub/*"},
		"upload":   {"Allow PutObject,DeleteObject @/*"},
		"versions": {"Allow ListBucket,ListBucketVersions @", "Allow GetObject,GetObjectVersion @/*"},
		"denies":   {"Allow * @,@/*", "Deny GetObject @/pub/*"},
		"closed":   {"Deny DeleteObject @/*"},
	}
)

// Words of the notes that are not about one kind of request.
const (
	aboutOwners = "whoever creates a bucket"
	aboutUsers  = " users too"
)

// outcome is the HTTP status of a response.
func outcome(_ any, err error) string {
	if e, ok := errors.AsType[*smithyhttp.ResponseError](err); ok {
		return http.StatusText(e.HTTPStatusCode())
	}
	return fmt.Sprint(err)
}

// decide sends requests for a folder. Each result is keyed by the words with which a note names that kind of request.
func (w *world) decide(c *s3.Client, bucket, dir string) map[string]string {
	ctx, b, doc, fresh, version := w.Context(), &bucket, aws.String(dir+"doc"), aws.String(dir+"new"), aws.String("null")
	return map[string]string{
		"reads are":                    outcome(c.GetObject(ctx, &s3.GetObjectInput{Bucket: b, Key: doc})),
		"listings are":                 outcome(c.ListObjectsV2(ctx, &s3.ListObjectsV2Input{Bucket: b, Prefix: &dir})),
		"plain uploads":                outcome(c.PutObject(ctx, &s3.PutObjectInput{Bucket: b, Key: fresh})),
		"uploads with an ACL":          outcome(c.PutObject(ctx, &s3.PutObjectInput{Bucket: b, Key: fresh, ACL: types.ObjectCannedACLPublicRead})),
		"plain deletions":              outcome(c.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: b, Key: fresh})),
		"deletions by version id":      outcome(c.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: b, Key: fresh, VersionId: version})),
		"reads by version id":          outcome(c.HeadObject(ctx, &s3.HeadObjectInput{Bucket: b, Key: doc, VersionId: version})),
		"GetObjectTagging requests by": outcome(c.GetObjectTagging(ctx, &s3.GetObjectTaggingInput{Bucket: b, Key: doc, VersionId: version})),
		"listings of versions":         outcome(c.ListObjectVersions(ctx, &s3.ListObjectVersionsInput{Bucket: b, Prefix: &dir})),
		"a missing key": outcome(c.GetObject(ctx, &s3.GetObjectInput{Bucket: b, Key: aws.String(dir + "missing")})) +
			outcome(c.HeadObject(ctx, &s3.HeadObjectInput{Bucket: b, Key: aws.String(dir + "missing")})),
		"uploads with tags": outcome(c.PutObject(ctx, &s3.PutObjectInput{Bucket: b, Key: fresh, Tagging: aws.String("a=b")})) +
			outcome(c.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: b, Key: fresh, Tagging: aws.String("a=b")})),
	}
}

// decideAsUser adds the requests that name no bucket that exists.
func (w *world) decideAsUser(c *s3.Client, name string) map[string]string {
	var shown []string
	if l, err := c.ListBuckets(w.Context(), nil); err == nil {
		for _, b := range l.Buckets {
			shown = append(shown, *b.Name)
		}
	}
	made := aws.String("made-by-" + name)
	return map[string]string{
		"ListBuckets":  fmt.Sprint(slices.Contains(shown, "team"), slices.Contains(shown, "other")),
		"CreateBucket": outcome(c.CreateBucket(w.Context(), &s3.CreateBucketInput{Bucket: made})),
		aboutOwners:    fmt.Sprint(outcome(c.PutObject(w.Context(), &s3.PutObjectInput{Bucket: made, Key: made})) == outcome(nil, nil)),
	}
}

// verdicts has, for each kind of request, the cases in which the two servers differ.
type verdicts map[string][]string

func (v verdicts) add(where string, old, now map[string]string) {
	for kind := range old {
		cases := v[kind]
		if old[kind] != now[kind] {
			cases = append(cases, fmt.Sprintf("%s: %s, now %s", where, old[kind], now[kind]))
		}
		v[kind] = cases
	}
}

// match wants the notes of a policy to name the kinds of request that are decided differently, and no other.
func (v verdicts) match(t *testing.T, policy string, notes []string) {
	t.Helper()
	text, differs := strings.Join(notes, "\n"), false
	for kind, cases := range v {
		if differs = differs || len(cases) > 0; strings.Contains(text, kind) != (len(cases) > 0) {
			t.Errorf("%s: %q differs in %q, and the notes are:\n%s", policy, kind, cases, text)
		}
	}
	if differs != (text != "") {
		t.Errorf("%s: decisions differ: %v; notes: %s", policy, differs, text)
	}
}

// clientsOf returns clients of MinIO and Strake for a user, or anonymous ones.
func clientsOf(user string) (old, now *s3.Client) {
	with := func(o *s3.Options) {
		if o.Credentials = nil; user != "" {
			o.Credentials = credentials.NewStaticCredentialsProvider(user, "secret-key", "")
		}
	}
	return s3.New(clientOf(oldURL).Options(), with), s3.New(clientOf(newURL).Options(), with)
}

// addUsers gives MinIO the userPolicies, users who have the policy of their name, and the user nobody. One import takes
// seconds less than a command for each.
func (w *world) addUsers(names []string) {
	key := map[string]string{"secretKey": "secret-key", "status": "enabled"}
	files := map[string]map[string]any{"policies": {}, "users": {"nobody": key}, "user_mappings": {}}
	for name, statements := range userPolicies {
		files["policies"][name] = json.RawMessage(policyOf("", statements))
	}
	for _, name := range names {
		files["users"][name], files["user_mappings"][name] = key, map[string]any{"version": 1, "policy": name}
	}
	var archive bytes.Buffer
	z := zip.NewWriter(&archive)
	for name, content := range files {
		f, err := z.Create("iam-assets/" + name + ".json")
		w.must(f, err)
		w.must(nil, json.NewEncoder(f).Encode(content))
	}
	w.must(nil, z.Close())
	w.must(nil, os.WriteFile(filepath.Join(w.dir, "users.zip"), archive.Bytes(), 0o600))
	w.run("mc admin cluster iam import old users.zip")
}

// TestPolicies sends the same requests to both servers, under each policy.
func TestPolicies(t *testing.T) {
	inOwnNetwork(t, func(t *testing.T) {
		w, _ := newWorld(t)
		w.run("mc admin user add old ann ann-secret", "mc admin policy attach old readwrite --user ann")
		folders := []string{"", "pub/", "home/"}
		for _, bucket := range append(slices.Collect(maps.Keys(bucketPolicies)), "team", "other") {
			w.must(w.old.CreateBucket(w.Context(), &s3.CreateBucketInput{Bucket: &bucket}))
			for _, dir := range folders {
				w.put(bucket, dir+"doc", "text")
			}
			w.must(w.old.PutBucketVersioning(w.Context(), &s3.PutBucketVersioningInput{Bucket: &bucket, VersioningConfiguration: &types.VersioningConfiguration{Status: "Enabled"}}))
		}
		for bucket, statements := range bucketPolicies {
			w.must(w.old.PutBucketPolicy(w.Context(), &s3.PutBucketPolicyInput{Bucket: &bucket, Policy: aws.String(string(policyOf(bucket, statements)))}))
		}
		users := append(slices.Collect(maps.Keys(userPolicies)), "readonly", "writeonly", "readwrite", "consoleAdmin")
		w.addUsers(users)
		w.run("mc admin cluster iam export old")
		out := w.run("strake migrate s3:// --alias old --iam old-iam-info.zip")
		var report api.UsersImported
		w.must(nil, json.Unmarshal([]byte(w.run("strake user import old-iam-info.zip --dry-run --json")), &report))
		notes := map[string][]string{}
		for _, item := range report.Items {
			for _, note := range item.Notes {
				if !strings.Contains(out, note) {
					t.Errorf("migrate does not say of %s: %s", item.Name, note)
				}
				if name := strings.TrimPrefix(item.Name, "minio-"); item.Kind == "policy" && strings.Contains(note, " now ") {
					notes[name] = append(notes[name], note)
				}
			}
		}
		for _, name := range users {
			old, now := clientsOf(name)
			v := verdicts{}
			for _, place := range []string{"team/", "team/pub/", "team/home/", "other/"} {
				bucket, dir, _ := strings.Cut(place, "/")
				v.add(place, w.decide(old, bucket, dir), w.decide(now, bucket, dir))
			}
			v.add("", w.decideAsUser(old, strings.ToLower(name)), w.decideAsUser(now, strings.ToLower(name)))
			v.match(t, name, notes[name])
		}
		for bucket := range bucketPolicies {
			w.compareBucketPolicy(bucket, folders, out)
		}
	})
}

// compareBucketPolicy compares anonymous requests, and those of a user without rights and of one with all.
func (w *world) compareBucketPolicy(bucket string, folders []string, report string) {
	v, signed := verdicts{}, verdicts{}
	for user, into := range map[string]verdicts{"": v, "nobody": signed, "all": signed} {
		old, now := clientsOf(user)
		for _, dir := range folders {
			into.add(user+" "+dir, w.decide(old, bucket, dir), w.decide(now, bucket, dir))
		}
	}
	v[aboutUsers] = slices.Concat(slices.Collect(maps.Values(signed))...)
	v.match(w.T, bucket, slices.DeleteFunc(strings.Split(report, "\n"), func(line string) bool { return !strings.Contains(line, " "+bucket+": its policy") }))
}
