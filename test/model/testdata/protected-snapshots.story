# Only the server's own machine ends the recommended snapshots, on a cluster too.
store name=cluster keys=file listen=loopback
person-add user=anna how=admin
credential-add user=anna name=laptop how=computer
end-snapshots by=laptop
end-snapshots by=anna
end-snapshots
