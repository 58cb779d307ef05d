# A mount sees a rename through another one at once.
store name=single how=hot:2 keys=file
create door=mount1 path=/one/e/f size=600000 salt=974 via=remote1
rename door=remote2 path=/one/e/f to=/two/g how=held via=remote1
truncate door=remote2 path=/two/g size=600000 via=mount1
rename door=remote2 path=/two/g to=/one/e/g how=held via=mount1
