package pod

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net"
	"net/http"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
)

// Secrets reads and updates the Kubernetes Secrets in the pod's namespace.
type Secrets interface {
	// Get returns all keys of a Secret.
	Get(ctx context.Context, name string) (map[string]string, error)
	// Patch atomically sets the given keys, and removes those whose value is "".
	Patch(ctx context.Context, name string, keys map[string]string) error
}

// serviceAccountDir is where kubelet keeps the credentials of a pod's service account.
const serviceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

// APIServer implements Secrets with the Kubernetes API. It is safe for concurrent use.
type APIServer struct {
	url  string // of the namespace's Secrets
	http *http.Client
}

// InCluster returns a client that uses the pod's service account. It returns fsapi.Invalid outside a pod.
func InCluster(getenv func(string) string) (*APIServer, error) {
	namespace, err := textfile.Read(filepath.Join(serviceAccountDir, "namespace"))
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "not in a pod with a service account: outside Kubernetes, run 'strake serve': %w", err)
	}
	ca, err := textfile.Read(filepath.Join(serviceAccountDir, "ca.crt"))
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	host := net.JoinHostPort(getenv("KUBERNETES_SERVICE_HOST"), getenv("KUBERNETES_SERVICE_PORT"))
	return &APIServer{
		url: "https://" + host + "/api/v1/namespaces/" + string(namespace) + "/secrets/",
		http: &http.Client{
			Timeout:   30 * time.Second,
			Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}},
		},
	}, nil
}

// secret is a Secret, or a merge patch of one, where nil removes a key.
type secret struct {
	Data map[string][]byte `json:"data"`
}

// Get implements Secrets.
func (a *APIServer) Get(ctx context.Context, name string) (map[string]string, error) {
	s, err := a.call(ctx, http.MethodGet, name, nil)
	keys := map[string]string{}
	for key, value := range s.Data {
		keys[key] = string(value)
	}
	return keys, err
}

// Patch implements Secrets.
func (a *APIServer) Patch(ctx context.Context, name string, keys map[string]string) error {
	s := secret{Data: map[string][]byte{}}
	for key, value := range keys {
		s.Data[key] = nil
		if value != "" {
			s.Data[key] = []byte(value)
		}
	}
	body, err := json.Marshal(s)
	if err == nil {
		_, err = a.call(ctx, http.MethodPatch, name, body)
	}
	return err
}

func (a *APIServer) call(ctx context.Context, method, name string, body []byte) (s secret, err error) {
	token, err := textfile.Read(filepath.Join(serviceAccountDir, "token")) // read each time, because kubelet rotates it
	if err != nil {
		return s, err
	}
	req, err := http.NewRequestWithContext(ctx, method, a.url+name, bytes.NewReader(body))
	if err != nil {
		return s, err
	}
	req.Header.Set("Authorization", "Bearer "+string(token))
	req.Header.Set("Content-Type", "application/merge-patch+json")
	resp, err := a.http.Do(req)
	if err != nil {
		return s, fsapi.Wrap(fsapi.IO, err, "reach the API server of Kubernetes")
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return s, fsapi.Errorf(fsapi.IO, "%s of the Secret %s: Kubernetes answers %s", method, name, resp.Status)
	}
	err = json.NewDecoder(resp.Body).Decode(&s)
	return s, err
}
