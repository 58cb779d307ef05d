# S3, WebDAV and NFS on this machine: see docs/guides/compose.md.
services:
  strake:
    image: strake:latest
    restart: unless-stopped
    # A stop saves everything first.
    stop_grace_period: 5m
    volumes:
      - data:/var/lib/strake
      - ./strake.toml:/etc/strake/strake.toml:ro
      # Disks that become drives: strake drive add disk2 /drives/disk2
      # - /mnt/disk2:/drives/disk2
    # For other machines, leave out 127.0.0.1, and turn https on in strake.toml first.
    ports:
      - "127.0.0.1:7420:7420" # console and REST
      - "127.0.0.1:7421:7421" # S3
      - "127.0.0.1:7422:7422" # WebDAV
      - "127.0.0.1:2049:2049" # NFS: version 4 needs no other port, not even for locks

volumes:
  data:
