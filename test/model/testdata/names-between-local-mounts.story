# A mount of the server sees each name at once that another one has made or removed.
store name=single how=hot:2 keys=file
flicker door=mount1 path=/one/shared n=100 via=mount2
take-turns door=mount1 path=/two/shared n=100 via=mount2
