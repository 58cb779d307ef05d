# A user reaches what her policy allows now, also through a mount that stays connected.
store name=single how=hot:2 keys=file
put door=rest path=/one/f size=100 salt=1
put door=rest path=/two/f size=100 salt=2
grant path=/one
user-read door=remote1 path=/one/f
user-read door=remote1 path=/two/f
user-rename door=webdav path=/two/f to=/one/g via=rest
grant path=/two
user-read door=remote1 path=/one/f
user-create door=remote1 path=/two/g size=5000 salt=3 via=s3
revoke how=key
user-read door=remote1 path=/two/g
user-remove door=remote1 path=/two/f via=rest
user-put door=s3 path=/two/f size=100 salt=4 via=rest
grant path=/two
user-remove door=remote1 path=/two/f via=rest
