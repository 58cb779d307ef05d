package setup

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/drives"
)

// addBucket turns the form of a bucket provider into a drive, or only tests the bucket if req.TestOnly is set.
func (g *Guide) addBucket(ctx context.Context, req api.SetupBucket) (api.Drive, error) {
	all := services()
	i := slices.IndexFunc(all, func(s service) bool { return s.ID == req.Provider })
	if i < 0 {
		var ids []string
		for _, s := range all {
			ids = append(ids, s.ID)
		}
		return api.Drive{}, invalid("provider", "choose a provider: one of %s", strings.Join(ids, ", "))
	}
	s := &all[i]
	where, keys, err := s.locate(req)
	if err != nil {
		return api.Drive{}, err
	}
	g.changeMu.Lock()
	defer g.changeMu.Unlock()
	if req.TestOnly {
		return api.Drive{Kind: drives.KindBucket, Location: where}, s.inFormField(drives.TryBucket(ctx, where, keys))
	}
	d, err := g.putBucket(ctx, req.Name, where, keys)
	if err != nil {
		return d, s.inFormField(err)
	}
	g.markDone(ctx, api.StepBucket)
	d.Note = problem.Lines(d.Note, g.unusedNote(ctx, d.Tier))
	if strings.Contains(where, "endpoint=http:") && !drives.Nearby(where) {
		d.Note = problem.Lines(d.Note, "The endpoint has no HTTPS. Files are encrypted before they leave, but prefer https:// if the service has it.")
	}
	return d, nil
}

// putBucket adds a bucket as a drive. If it already is one, putBucket only replaces its keys.
func (g *Guide) putBucket(ctx context.Context, name, where string, keys api.BucketKeys) (api.Drive, error) {
	for _, rec := range g.o.Drives.Buckets() {
		if drives.BucketPlace(rec.Where) == drives.BucketPlace(where) {
			d, err := g.o.Admin.SetDrive(ctx, api.DriveSet{Name: rec.Name, Keys: &keys})
			d.Note = problem.Lines("It is drive "+rec.Name+" already, and now has these keys.", d.Note)
			return d, err
		}
	}
	name, err := g.driveName(name, "cloud")
	if err != nil {
		return api.Drive{}, err
	}
	d, err := g.o.Admin.AddDrive(ctx, api.DriveAdd{Name: name, Path: where, Tier: bucketTier, Keys: &keys})
	if err == nil {
		d.Note = g.o.Drives.Versioning.Warning(g.o.Drives.ByName(name)) // replaces notes that assume knowledge of tiers
	}
	return d, rewordOtherStore(err)
}

// inFormField attributes err to a field that exists in this provider's form, so that the console can show it.
func (s *service) inFormField(err error) error {
	field := fsapi.FieldOf(err)
	switch {
	case err == nil || field == "name" || s.has(field):
		return err
	case field == "":
		field = "prefix" // the bucket and the keys have passed the test
	case field == "access_key":
		field = "secret_key"
	default:
		field = s.Fields[0].Name // the first field selects the endpoint
	}
	return fsapi.InField(field, err)
}

// maxField bounds a field of the form, in bytes.
const maxField = 1024

// locate checks the form, and returns the URL and the keys of the drive.
func (s *service) locate(req api.SetupBucket) (where string, keys api.BucketKeys, err error) {
	v, err := s.values(req)
	if err != nil {
		return "", keys, err
	}
	u, q := url.URL{Scheme: "s3", Host: v["bucket"], Path: "/" + v["prefix"]}, url.Values{}
	keys = api.BucketKeys{AccessKey: v["access_key"], SecretKey: v["secret_key"]}
	switch {
	case s.ID == "azure":
		u.Scheme, keys.AccessKey = "az", v["account"]
		q.Set("account", v["account"])
	case s.host != "":
		q.Set("endpoint", "https://"+strings.Replace(s.host, "*", v[s.hostField], 1))
	case s.has("endpoint"):
		q.Set("endpoint", v["endpoint"])
		q.Set("path-style", "true")
	}
	if region := cmp.Or(v["region"], s.region); region != "" {
		q.Set("region", region)
	}
	u.RawQuery = strings.NewReplacer("%3A", ":", "%2F", "/").Replace(q.Encode()) // keep the URL readable
	return u.String(), keys, nil
}

// values validates and normalizes the form, and returns its fields by name.
func (s *service) values(req api.SetupBucket) (map[string]string, error) {
	v := map[string]string{
		"endpoint": req.Endpoint, "region": req.Region, "account": req.Account, "bucket": req.Bucket, "prefix": req.Prefix,
		"access_key": req.AccessKey, "secret_key": req.SecretKey,
	}
	for _, name := range slices.Sorted(maps.Keys(v)) {
		switch v[name] = strings.TrimSpace(v[name]); {
		case len(v[name]) > maxField:
			return nil, invalid(name, "this is longer than %d characters", maxField)
		case v[name] != "" && !s.has(name):
			return nil, invalid(name, "%s takes no %s: leave it out, or choose the provider s3", s.Name, strings.ReplaceAll(name, "_", " "))
		}
	}
	for _, f := range s.Fields {
		if f.Required && v[f.Name] == "" {
			return nil, invalid(f.Name, "%s is missing", f.Label)
		}
	}
	if s.hostField != "" { // people paste the endpoint that the provider shows
		host, _, _ := strings.Cut(strings.TrimPrefix(strings.ToLower(v[s.hostField]), "https://"), "/")
		if part, ok := s.hostPart(host); ok {
			v[s.hostField] = part
		}
	}
	v["prefix"] = cmp.Or(strings.Trim(v["prefix"], "/"), ownFolder)
	for _, name := range []string{"region", "account", "bucket"} {
		if v[name] != "" && !isWord(v[name]) {
			return nil, invalid(name, "give the name of the %s alone: it has only letters, digits, dots, dashes and underscores", name)
		}
	}
	if slices.ContainsFunc(strings.Split(v["prefix"], "/"), func(part string) bool { return !isWord(part) }) {
		return nil, invalid("prefix", "the folder may have only letters, digits, dots, dashes and underscores, with slashes between its parts")
	}
	var err error
	if s.has("endpoint") {
		v["endpoint"], err = cleanEndpoint(v["endpoint"])
	}
	return v, err
}

func isWord(text string) bool { return text != "" && plainName(text) == strings.ToLower(text) }

// cleanEndpoint completes a typed address. Its error does not repeat the address, which may hold a secret.
func cleanEndpoint(text string) (string, error) {
	u, err := url.Parse(units.Endpoint(text))
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return "", invalid("endpoint", "give the address of the service, as in https://s3.example.com, without keys or parameters")
	}
	return strings.TrimRight(u.String(), "/"), nil
}
