# What `build` packs. It sets the variables, and lays out the files of $ROOT.
name: strake
arch: ${ARCH}
version: ${VERSION}
version_schema: none
release: "1"
section: admin
priority: optional
maintainer: Strake maintainers <maintainers@strakefs.github.io>
homepage: https://github.com/strakefs/strake
license: Apache-2.0
description: |
  file system on the disks, NAS and buckets that you own
  Strake keeps one deduplicated, compressed and encrypted body of data on
  local disks, a NAS and buckets, repairs itself, and serves the files by
  mounts, NFS, 9P, NBD, S3, WebDAV and REST.

  This package has the server, which systemd starts, and the commands.
contents:
  - {src: "${ROOT}/usr", dst: /usr, type: tree, expand: true}
  # Without its helper, umount(8) neither waits for unsent files nor reports lost ones.
  - {src: ../bin/strake, dst: /usr/sbin/umount.fuse.strake, type: symlink}
  - {src: strake.toml, dst: /etc/strake/strake.toml, type: config|noreplace, file_info: {mode: 0644}}
scripts: {postinstall: postinstall, preremove: preremove, postremove: postremove}
overrides:
  deb:
    depends: [systemd | systemd-standalone-sysusers | systemd-sysusers]
    recommends: [fuse3, smartmontools, ffmpeg, libheif-examples]
  rpm:
    depends: [systemd]
    recommends: [fuse3, smartmontools, /usr/bin/ffmpeg, libheif-tools]
rpm:
  buildhost: localhost # the default is the name of the machine, which would make each build differ
