package servers

import (
	"net/http"
	"strings"
	"testing"
)

// Service is a running server of any protocol, for tests that treat all alike.
type Service struct {
	// Kinds lists the kinds of request that Strake sends to it.
	Kinds []string
	// KindOf returns the kind of a request.
	KindOf func(*http.Request) string
	// Create makes an empty bucket.
	Create func(t testing.TB, bucket string)
	// Like returns the address of a bucket behind a new proxy with these rules.
	Like func(t testing.TB, bucket string, rules ...Rule) Address
}

// Address is the URL of a bucket, with the credentials that its protocol needs.
type Address struct{ URL, AccessKey, SecretKey, ConnectionString string }

// Env returns the credentials as environment variables.
func (a Address) Env() []string {
	return []string{
		"AWS_ACCESS_KEY_ID=" + a.AccessKey, "AWS_SECRET_ACCESS_KEY=" + a.SecretKey, "AWS_EC2_METADATA_DISABLED=true",
		"AZURE_STORAGE_CONNECTION_STRING=" + a.ConnectionString,
	}
}

// Services returns the functions that start each service. "s3-anonymous" sends neither request IDs nor checksums.
func Services() map[string]func(testing.TB) Service {
	anonymous := Header(func(h http.Header) {
		h.Del("X-Amz-Request-Id")
		h.Del("X-Amz-Checksum-Crc32c")
	})
	return map[string]func(testing.TB) Service{
		"s3":           func(t testing.TB) Service { return s3Service(S3(t)) },
		"s3-anonymous": func(t testing.TB) Service { return s3Service(S3(t), anonymous) },
		"gcs":          func(t testing.TB) Service { return gcsService(GCS(t)) },
		"azure":        func(t testing.TB) Service { return azureService(Azure(t)) },
	}
}

// kinds returns those of all services, and more.
func kinds(more ...string) []string {
	return append(more, "get", "head", "list", "put", "put if absent", "put if version", "part", "complete", "delete")
}

func s3Service(s *S3Server, quirks ...Rule) Service {
	return Service{
		Kinds: kinds("begin", "abort", "batch delete", "versioning", "lifecycle"), KindOf: kindOfS3, Create: s.Bucket,
		Like: func(t testing.TB, bucket string, rules ...Rule) Address {
			endpoint := s.Like(t, append(rules, quirks...)...)
			return Address{URL: "s3://" + bucket + "?path-style=true&region=us-east-1&endpoint=" + endpoint, AccessKey: s.AccessKey, SecretKey: s.SecretKey}
		},
	}
}

func gcsService(s *GCSServer) Service {
	return Service{
		Kinds: kinds("begin", "abort", "upload status", "versioning"), KindOf: kindOfGCS, Create: s.Bucket,
		Like: func(t testing.TB, bucket string, rules ...Rule) Address {
			return Address{URL: "gs://" + bucket + "?endpoint=" + s.Like(t, rules...)}
		},
	}
}

func azureService(s *AzureServer) Service {
	return Service{
		Kinds: kinds("batch delete"), KindOf: kindOfAzure, Create: s.Container,
		Like: func(t testing.TB, bucket string, rules ...Rule) Address {
			return Address{URL: "az://" + bucket, ConnectionString: s.Like(t, rules...)}
		},
	}
}

// kindOfMethod returns the kind of a plain request for an object.
func kindOfMethod(r *http.Request) string {
	kind := strings.ToLower(r.Method)
	switch {
	case r.Header.Get("If-None-Match") != "":
		return kind + " if absent"
	case r.Header.Get("If-Match") != "":
		return kind + " if version"
	}
	return kind
}

func kindOfS3(r *http.Request) string {
	query := r.URL.Query()
	if query.Has("uploadId") {
		return map[string]string{http.MethodPut: "part", http.MethodPost: "complete", http.MethodDelete: "abort"}[r.Method]
	}
	byParameter := map[string]string{"uploads": "begin", "delete": "batch delete", "prefix": "list", "versioning": "versioning", "lifecycle": "lifecycle"}
	for parameter, kind := range byParameter {
		if query.Has(parameter) {
			return kind
		}
	}
	return kindOfMethod(r)
}

func kindOfAzure(r *http.Request) string {
	if operation := r.URL.Query().Get("comp"); operation != "" {
		return map[string]string{"list": "list", "block": "part", "blocklist": "complete", "batch": "batch delete"}[operation]
	}
	return kindOfMethod(r)
}

func kindOfGCS(r *http.Request) string {
	query, span := r.URL.Query(), r.Header.Get("Content-Range")
	switch {
	case strings.HasPrefix(span, "bytes */"):
		return "upload status"
	case strings.HasSuffix(span, "/*"):
		return "part"
	case span != "":
		return "complete"
	case query.Has("upload_id"):
		return "abort"
	case query.Get("uploadType") == "resumable":
		return "begin"
	case r.Method == http.MethodDelete:
		return "delete"
	case query.Get("ifGenerationMatch") == "0":
		return "put if absent"
	case query.Has("ifGenerationMatch"):
		return "put if version"
	case query.Has("uploadType"):
		return "put"
	case query.Has("prefix"):
		return "list"
	case query.Has("alt"):
		return "get"
	case strings.Contains(r.URL.Path, "/o/"):
		return "head"
	}
	return "versioning"
}
