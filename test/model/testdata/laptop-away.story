# What a laptop wrote before the server crashed arrives, and does not replace what another door wrote meanwhile.
store name=single how=hot:2 keys=file listen=loopback
put door=rest path=/one/f size=300000 salt=1
laptop-away door=s3
laptop-away door=s3 how=conflict
