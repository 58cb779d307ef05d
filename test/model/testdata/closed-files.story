# Files that were closed on a remote mount survive a crash of the server without fsync, also if the mount returns late.
store name=single how=hot:2 keys=file
create door=remote1 path=/one/f size=300000 salt=1
restart how=kill
late-client door=remote1 how=kill
