# The copies that a policy drops stay for the grace period, and those that it asks for outlast its end.
store name=single how=hot:3 keys=file
policy path=/two name=hot:2,cold:1
put door=rest path=/two/f size=2000000 salt=2 via=webdav
complete
policy path=/two name=hot:1
complete
kept-copies path=/two/f name=hot:2,cold:1
end-grace
complete
