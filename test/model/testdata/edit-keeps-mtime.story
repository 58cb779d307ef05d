# An edit that keeps the size and the mtime changes the ETag and the checksum.
# And a lifecycle date that is not midnight is refused.
store name=single how=hot:2 keys=file
put door=s3 path=/one/f size=5000 salt=1
patch door=mount1 path=/one/f how=keep-mtime size=100 salt=2 via=s3
lifecycle
