package clients

import (
	"testing"

	"github.com/strakefs/strake/test/vm"
)

// TestSeekToReplacedName: a listing continues at a name that was replaced, after the client and the server have
// dropped the directory from their caches (D23).
func TestSeekToReplacedName(t *testing.T) {
	serve(t).Run(`set -e
modprobe -a nfs nfsv3 nfsv4 9p 9pnet_fd
mkdir /m3 /m4 /m9
mount -t nfs -o vers=3,proto=tcp,port=2049,mountport=2049,mountproto=tcp,nolock server:/ /m3
mount -t nfs -o vers=4.2 server:/ /m4
mount -t 9p -o trans=tcp,privport,version=9p2000.L,aname=/ ` + vm.Server + ` /m9
perl - /m3 /m4 /m9 <<'END'
for my $m (@ARGV) {
	mkdir "$m$m" and chdir "$m$m" or die $!;
	mkdir $_ or die $! for "a" .. "e";
	opendir my $d, "." or die $!;
	while (my $name = readdir $d) { last if $name eq "c" }
	my $at = telldir $d;
	closedir $d;
	rename "b", "c" or die $!;
	for (1 .. 100) { opendir my $other, $ARGV[-1] or die $!; my @all = readdir $other } # 9P asks each time
	opendir $d, "." or die $!;
	seekdir $d, $at;
	my $rest = join " ", readdir $d;
	print "$m continues with '$rest'\n";
	$failed = 1 if $rest ne "d e";
}
exit $failed;
END`)
}
