# A household's server is upgraded while it runs, and then dies. It follows systemd.sh and household.sh.
files=/srv/strake
server_is_installed_program() { cmp "/proc/$(inside systemctl show -P MainPID strake)/exe" /usr/bin/strake; }

say install
plug_in
inside dpkg --no-triggers --force-depends -i first.deb
printf '\n[fuse]\nmount = "%s"\n' $files >>/etc/strake/strake.toml
inside systemctl enable --now strake
set_up
fill old
check

say upgrade
inside dpkg --no-triggers --force-depends -i next.deb
rm first.deb next.deb # the machine's disk is small
strake version | grep -F 'strake vNUMBER' || fail "the program is not the new one"
server_is_installed_program || fail "the old server still runs"
check
fill new # the laptop's mount is still the old program
check
strake status >status || true
grep 'mounts files with Strake v0.24.0' status || fail "status does not name the old mount"
laptop umount "$HOME/laptop/Strake"
laptop connect
check
await is_well

say "the machine dies"
strake flush --copies
laptop umount "$HOME/laptop/Strake"
inside systemctl stop strake
rm -r /var/lib/strake disk/strake
strake recover kit.txt --yes --server-gone --config /etc/strake/strake.toml
inside systemctl start strake
strake drive replace disk "$HOME/disk/new"
await strake fsck --online
laptop connect
check
say recovered
