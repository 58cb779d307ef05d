package setup

import (
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/store/drives"
)

// service is a bucket provider: its form, and how its fields become a URL.
type service struct {
	api.Provider
	// host is the endpoint's host name, in which * stands for the form field named by hostField. It is empty if
	// the user enters the endpoint or the URL scheme implies it.
	host, hostField string
	region          string // signing region, if the form does not ask for one
	terms           string // describes charges other than for storage
}

// services returns the known providers, starting with those most common for private use.
func services() []service {
	bucket := api.ProviderField{Name: "bucket", Label: "Bucket", Hint: "Create it at the provider first, and keep it private.", Required: true}
	prefix := api.ProviderField{Name: "prefix", Label: "Folder in the bucket", Hint: "It must be empty. Each server needs its own.", Placeholder: ownFolder}
	region := func(label, hint, example string) api.ProviderField {
		return api.ProviderField{Name: "region", Label: label, Hint: hint, Placeholder: example, Required: true}
	}
	form := func(id, name, hint, access, secret string, first ...api.ProviderField) api.Provider {
		first = append(first, bucket)
		if access != "" {
			first = append(first, api.ProviderField{Name: "access_key", Label: access, Required: true})
		}
		secretKey := api.ProviderField{Name: "secret_key", Label: secret, Required: true, Secret: true}
		return api.Provider{ID: id, Name: name, Hint: hint, Fields: append(first, secretKey, prefix)}
	}
	const downloads = "requests and downloads cost extra"
	return []service{{
		Provider: form("b2", "Backblaze B2", "Add an application key that may read and write this bucket. The master key does not work.",
			"keyID", "applicationKey",
			region("Region", "Or paste the bucket's endpoint, as in s3.eu-central-003.backblazeb2.com.", "eu-central-003")),
		host: "s3.*.backblazeb2.com", hostField: "region", terms: "large downloads cost extra",
	}, {
		Provider: form("aws", "Amazon S3", "In IAM, create an access key for a user who may read, write, list and delete in this bucket.",
			"Access key ID", "Secret access key",
			region("Region", "", "eu-central-1")),
		terms: downloads,
	}, {
		Provider: form("r2", "Cloudflare R2", "Create an R2 API token with the permission Object Read & Write.", "Access key ID", "Secret access key",
			api.ProviderField{Name: "account", Label: "Account ID", Hint: "Or paste the bucket's S3 endpoint.", Required: true}),
		host: "*.r2.cloudflarestorage.com", hostField: "account", region: "auto", terms: "requests cost extra",
	}, {
		Provider: form("wasabi", "Wasabi", "Create an access key under Access Keys.", "Access key", "Secret key", region("Region", "", "eu-central-1")),
		host:     "s3.*.wasabisys.com", hostField: "region", terms: "at least 1 TB and 90 days are billed",
	}, {
		Provider: form("hetzner", "Hetzner Object Storage", "Generate S3 credentials in the bucket's project.", "Access key", "Secret key",
			region("Location", "", "fsn1")),
		host: "*.your-objectstorage.com", hostField: "region", terms: "at least 1 TB is billed",
	}, {
		Provider: form("gcs", "Google Cloud Storage", "Create an HMAC key under Settings, Interoperability.", "Access ID", "Secret"),
		host:     "storage.googleapis.com", region: "auto", terms: downloads,
	}, {
		Provider: form("azure", "Azure Blob Storage", "The key is under Access keys of the storage account. The bucket is a container there.", "", "Account key",
			api.ProviderField{Name: "account", Label: "Storage account", Required: true}),
		terms: downloads,
	}, {
		Provider: form("s3", "Another S3 service", "MinIO, Garage, Ceph, or any other service that speaks S3.", "Access key", "Secret key",
			api.ProviderField{Name: "endpoint", Label: "Endpoint", Placeholder: "https://s3.example.com", Required: true},
			api.ProviderField{Name: "region", Label: "Region", Hint: "Leave it empty unless the service names one.", Placeholder: "us-east-1"}),
	}}
}

func (s *service) has(field string) bool {
	return slices.ContainsFunc(s.Fields, func(f api.ProviderField) bool { return f.Name == field })
}

// hostPart matches host against s.host, and returns the part that corresponds to the *.
func (s *service) hostPart(host string) (part string, ok bool) {
	before, after, _ := strings.Cut(s.host, "*")
	part, begins := strings.CutPrefix(host, before)
	part, ends := strings.CutSuffix(part, after)
	return part, s.host != "" && begins && ends
}

// serviceOf returns the provider of a bucket URL, and whether it is a known one.
func serviceOf(where string) (service, bool) {
	scheme, host := drives.EndpointHost(where)
	byScheme := map[string]string{"s3": "aws", "gs": "gcs", "az": "azure"}
	for _, s := range services() {
		if _, ok := s.hostPart(host); ok || host == "" && s.ID == byScheme[scheme] {
			return s, true
		}
	}
	return service{}, false
}
