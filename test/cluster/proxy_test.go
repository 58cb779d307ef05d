package cluster

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

const trustLocalProxy = "[http]\ntrusted_proxies = [\"127.0.0.1\"]\n"

// TestInFrontOfNodes: TLS, proxies and host names are as the node says to which a client comes.
func TestInFrontOfNodes(t *testing.T) {
	n := newNetwork(t)
	one, two, three, own, files, client := n.machine(), n.machine(), n.machine(), n.machine(), n.machine(), n.machine()
	one.config(doors)
	two.config(trustLocalProxy)
	three.config(trustLocalProxy)
	own.config(doors + "[tls]\nmode = \"own\"\n")
	files.config(doors + "[tls]\nmode = \"files\"\ncert = \"/nonexistent/cert.pem\"\nkey = \"/nonexistent/key.pem\"\n")
	one.start()
	one.run("cluster", "init", "--manual")
	for _, m := range []*machine{two, three, own, files} {
		m.join(one)
	}
	one.run("cluster", "voters", "n1", "n2", "n3")
	front := two
	if n.voters(3, one, two, three, own, files) == two {
		front = three
	}

	for _, port := range []string{":7420", ":7421", ":7422"} {
		for _, m := range []*machine{own, files} {
			if out, _ := client.curl("-w", " %{http_code}", "http://"+m.address+port+"/healthz"); !strings.HasSuffix(out, "HTTPS server.\n 400") && !strings.HasSuffix(out, " 000") {
				t.Errorf("%s%s serves plain HTTP: %s", m.host, port, out)
			}
		}
	}
	ca := filepath.Join(t.TempDir(), "ca.pem")
	client.fetch("-k", "-o", ca, "https://"+own.address+":7420/v1/ca.pem")
	client.fetch("--cacert", ca, "https://"+own.address+":7420/healthz")
	if log, _ := os.ReadFile(files.log.Name()); !bytes.Contains(log, []byte("demands more TLS")) {
		t.Errorf("%s does not say why it serves nobody", files.host)
	}

	metrics := "http://" + one.address + ":7420/metrics"
	if out := client.fetch(metrics); !strings.Contains(out, `volume="`) {
		t.Errorf("metrics by address: %.200s", out)
	}
	if out, _ := client.curl("-H", "Host: other.example", metrics); !strings.Contains(out, "http.hosts") || strings.Contains(out, `volume="`) {
		t.Errorf("metrics for a foreign name: %.200s", out)
	}

	key := told[api.UserCreated](one, "user", "create", "ann", "--policy", "readwrite").Key
	token := told[api.Token](one, "token", "create", "proxied", "--role", "write").Secret
	for name, start := range map[string]func(*machine, string) (*exec.Cmd, string){"nginx": nginx, "caddy": caddy} {
		t.Run(name, func(t *testing.T) {
			for _, p := range []string{name, "openssl"} {
				harness.Tool(t, p)
			}
			n.t = t
			proxy, ca := start(front, t.TempDir())
			proxy.Stdout, proxy.Stderr = front.log, front.log
			if err := proxy.Start(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _, _ = proxy.Process.Signal(syscall.SIGTERM), proxy.Wait() })
			p := proxied{client, "https://" + front.address, ca, "/" + name, token, key.ID + ":" + key.Secret}
			n.until("the proxy answers", func() string {
				if out, err := client.curl("--cacert", ca, p.url+"/healthz"); out != "ok\n" {
					return fmt.Sprint(out, err)
				}
				return ""
			})
			one.run("mkdir", p.dir)
			p.uploadAndMove()
			p.mountAndWatch()
			events := told[api.AuditLog](one, "audit", "--text", name+"/").Events
			if len(events) == 0 || slices.ContainsFunc(events, func(e api.Audited) bool { return e.Address != client.address }) {
				t.Errorf("the audit log does not name %s: %+v", client.address, events)
			}
		})
		n.t = t
	}
}

// curl asks a machine of the test's network.
func (m *machine) curl(args ...string) (string, error) {
	out, err := m.outside(m.t.Context(), "curl", append([]string{"-s", "--noproxy", "*", "--max-time", "120"}, args...)...).Output()
	return string(out), err
}

// fetch is curl for a request that must succeed.
func (m *machine) fetch(args ...string) string {
	m.t.Helper()
	out, err := m.curl(append([]string{"--fail-with-body"}, args...)...)
	if err != nil {
		m.t.Fatalf("curl %s: %v: %.500s", args[len(args)-1], err, out)
	}
	return out
}

// wrapExample writes a configuration that includes a file of deploy/proxy as it is.
func (m *machine) wrapExample(dir, name, format string) string {
	example, err := filepath.Abs("../../deploy/proxy/" + name)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, name), fmt.Appendf(nil, format, example), 0o600)
	}
	if err != nil {
		m.t.Fatal(err)
	}
	return filepath.Join(dir, name)
}

func nginx(m *machine, dir string) (cmd *exec.Cmd, ca string) {
	ca = filepath.Join(dir, "strake", "cert.pem")
	if err := os.Mkdir(filepath.Dir(ca), 0o700); err != nil {
		m.t.Fatal(err)
	}
	if out, err := exec.Command("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=proxy",
		"-addext", "subjectAltName=IP:"+m.address, "-out", ca, "-keyout", filepath.Join(dir, "strake", "key.pem")).CombinedOutput(); err != nil {
		m.t.Fatalf("%v: %s", err, out)
	}
	conf := m.wrapExample(dir, "nginx.conf", "daemon off; master_process off; pid pid; error_log stderr; events {}\nhttp { access_log off;\n"+
		"client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;\ninclude %q; }\n")
	return m.outside(context.Background(), "nginx", "-e", "stderr", "-p", dir, "-c", conf), ca
}

func caddy(m *machine, dir string) (cmd *exec.Cmd, ca string) {
	conf := m.wrapExample(dir, "Caddyfile", "{\n\tadmin off\n\tlocal_certs\n\tskip_install_trust\n\tgrace_period 1s\n}\nimport %q\n")
	cmd = m.outside(context.Background(), "caddy", "run", "--config", conf)
	cmd.Env = append(os.Environ(), "STRAKE_HOST="+m.address, "HOME="+dir, "XDG_DATA_HOME="+dir, "XDG_CONFIG_HOME="+dir)
	return cmd, filepath.Join(dir, "caddy/pki/authorities/local/root.crt")
}

// proxied is a client of a proxy.
type proxied struct {
	*machine
	url, ca, dir, token, key string
}

func (p proxied) uploadAndMove() {
	file := p.file(20 << 20)
	want, err := os.ReadFile(file)
	if err != nil {
		p.t.Fatal(err)
	}
	all := []string{"--cacert", p.ca, "-u", p.key}
	p.fetch(append(all, "--aws-sigv4", "aws:amz:us-east-1:s3", "-H", fmt.Sprintf("x-amz-content-sha256: %x", sha256.Sum256(want)),
		"-H", "x-amz-meta-my_name: a", "-T", file, p.url+":8443"+p.dir+"/a%20b")...)
	all = append(all, "-H", "X-Forwarded-For: 192.0.2.1") // which nobody may believe
	dav := p.url + ":9443" + p.dir
	p.fetch(append(all, "-X", "MOVE", "-H", "Destination: "+dav+"/moved", dav+"/a%20b")...)
	if got := p.fetch(append(all, dav+"/moved")...); got != string(want) {
		p.t.Errorf("the moved object has %d other bytes", len(got))
	}
}

func (p proxied) mountAndWatch() {
	ctx, cancel := context.WithTimeout(p.t.Context(), 2*time.Minute)
	defer cancel()
	watch := p.outside(ctx, "curl", "-sN", "--noproxy", "*", "-D", "-", "--cacert", p.ca, "-H", "Authorization: Bearer "+p.token, p.url+"/v1/events")
	out, err := watch.StdoutPipe()
	if err == nil {
		err = watch.Start()
	}
	if err != nil {
		p.t.Fatal(err)
	}
	defer func() { _, _ = watch.Process.Kill(), watch.Wait() }()
	lines := bufio.NewScanner(out)
	see := func(text string) {
		for lines.Scan() {
			if strings.Contains(lines.Text(), text) {
				return
			}
		}
		p.t.Fatalf("the event stream ended without %s", text)
	}
	see("text/event-stream")

	mount := p.t.TempDir()
	p.run("mount", mount, "--server", p.url, "--ca", p.ca, "--token", p.token)
	defer p.run("umount", mount)
	if err := os.WriteFile(filepath.Join(mount, p.dir, "by-mount"), []byte("a"), 0o644); err != nil {
		p.t.Fatal(err)
	}
	see(`"by-mount"`)
}
