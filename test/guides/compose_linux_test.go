package guides

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// dockerMachines boots machines for tests with Docker.
func dockerMachines(t *testing.T, names ...string) []*machine {
	t.Helper()
	harness.NightlyOnly(t)
	for _, name := range []string{"dockerd", "docker", "runc", "busybox"} {
		harness.Tool(t, name)
	}
	return machines(t, names...)
}

// startDocker starts a daemon with Compose and the image busybox.
func (m *machine) startDocker() {
	m.t.Helper()
	compose := servers.Find(m.t, "compose.env/bin/docker-compose")
	m.run("mount --make-rshared /; rm -f /etc/docker; mkdir -p .docker/cli-plugins; ln -s " + compose + " .docker/cli-plugins/")
	daemon := harness.Start(m.t, m.command(context.Background(), "DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 exec dockerd --iptables=false --ip6tables=false"))
	if err := daemon.Await(func() error { _, err := m.try("docker info >/dev/null"); return err }); err != nil {
		m.t.Skipf("no Docker daemon can run here: %v", err)
	}
	m.run(`mkdir -p image/bin; cp "$(command -v busybox)" image/bin/; chroot image /bin/busybox --install /bin; tar cC image . | docker import - busybox`)
}

// startPlugin starts the volume plugin, as its unit does.
func (m *machine) startPlugin(command string) {
	m.t.Helper()
	harness.Start(m.t, m.command(context.Background(), "exec "+command))
	m.await("test -S /run/docker/plugins/strake.sock", "")
}

// awaitStarts waits until the page's application has started so often with this file.
func (m *machine) awaitStarts(cat, times string) {
	m.t.Helper()
	m.await("test $("+strings.TrimSpace(cat)+" | sort -u | wc -l) = "+times, "")
}

func TestCompose(t *testing.T) {
	needMachines(t)
	harness.NightlyOnly(t)
	t.Parallel()
	p := read(t, "guides/compose.md")
	const application, swarm, server = "Give an application a volume", "Keep a Swarm service's data", "Run the server with Compose"
	file, up, cat, restore := p.next(application, "yaml"), p.sh(application), p.sh(application), p.sh(application)
	token, plugin, load, create, drain := p.sh(swarm), p.sh(swarm), p.sh(swarm), p.sh(swarm), p.sh(swarm)
	serve, kit := p.sh(server), p.sh(server)

	t.Run("application", func(t *testing.T) {
		nas := dockerMachines(t, "nas")[0]
		nas.startDocker()
		nas.serve("strake serve")
		nas.startPlugin("strake docker")
		nas.write("compose.yaml", file)
		nas.run(up)
		nas.awaitStarts(cat, "1")
		nas.run("docker compose down\n" + up)
		nas.awaitStarts(cat, "2")
		nas.run(restore)
		nas.awaitStarts(cat, "3")
		nas.run("docker compose exec -T app df -h /data; docker compose down", "10.0G")

		remedies := read(t, "troubleshooting/programs.md")
		nas.run("docker run --rm --volume data:/data busybox sh -c 'echo local >/data/a'")
		nas.run(remedies.sh("A container's files are not in Strake")+"strake cat /docker/data2/a", "local")
		const write = "docker run --rm --user 1000 --volume data2:/data busybox touch /data/b"
		nas.run("! "+write, "Permission denied")
		nas.run(remedies.sh("A container cannot write to its volume") + write)
	})

	t.Run("swarm", func(t *testing.T) {
		all := dockerMachines(t, "nas", "one", "two")
		nas, manager, worker := all[0], all[1], all[2]
		nas.serve("strake serve")
		nas.run(token)
		for _, m := range all[1:] {
			m.write("/etc/strake/token", nas.run("cat token"))
			m.write("/etc/strake/ca.pem", nas.run("cat /var/lib/strake/tls/ca.pem"))
			m.startDocker()
			m.startPlugin(plugin)
		}
		manager.run("docker swarm init --advertise-addr eth0 --default-addr-pool 10.30.0.0/16")
		worker.run("docker swarm join one:2377 --token " + manager.run("docker swarm join-token --quiet worker"))
		manager.run(load)
		worker.run(load)
		manager.run(strings.Replace(create, "create", "create --no-resolve-image", 1)) // there is no registry
		nas.awaitStarts("strake cat /docker/notes/starts", "1")
		manager.run(drain)
		nas.awaitStarts("strake cat /docker/notes/starts", "2")
		manager.run("docker service ps notes --format '{{.Node}}'", "one", "two")
		manager.run("docker service rm notes")
		for _, m := range all[1:] {
			m.await("test -z \"$(docker ps --quiet)\"", "")
		}
	})

	t.Run("server", func(t *testing.T) {
		deploy, err := filepath.Abs("../../deploy")
		if err != nil {
			t.Fatal(err)
		}
		m := dockerMachines(t, "nas")[0]
		m.startDocker()
		// The real Dockerfile, around the program that is already built.
		m.run("cp -r " + deploy + ` deploy; cd deploy/image; mkdir -p root/{usr/bin,etc/strake,var/lib/strake,tmp}
			cp ~/bin/strake root/usr/bin/; docker build --quiet --tag strake .`)
		m.run(serve, "http://")
		const inProject = "cd deploy/compose\n"
		m.run(inProject+kit+"head -1 strake-recovery-kit.txt", "STRAKE RECOVERY KIT")
		m.run(inProject + "echo purr | docker compose exec -T strake strake put - /cat; docker compose down; docker compose up -d --wait")
		m.run(inProject+"docker compose cp strake:/var/lib/strake/token .; strake --server http://127.0.0.1:7420 --token-file token cat /cat; docker compose down", "purr")
	})
}
