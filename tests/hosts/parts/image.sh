#!/usr/bin/env bash
# Builds the Dockerfile's runtime stage around the binary, and follows the section "Docker" of docs/operate/containers.md.
# shellcheck disable=SC2016 # the guest expands its commands
. tests/hosts/guest.sh

step 'build the image'
# The guest has no network for apt, so Buildah builds here. It needs no daemon.
builder() { as_root buildah --storage-driver vfs --root "$work/layers" --runroot "$work/layers/run" "$@"; }
install -D --strip "$binary" "$work/context/ankusa"
cp --recursive config "$cache/guest/debian.tar" "$work/context"
cat >"$work/context/Dockerfile" <<END
FROM scratch AS build
COPY ankusa /out/
FROM scratch
ADD debian.tar /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin
$(sed '1,/^FROM debian:bookworm-slim AS node$/d; /^FROM/,$d' Dockerfile)
END
builder build --quiet --isolation chroot --format docker --pull-never --tag ankusa "$work/context"
builder push --quiet ankusa "docker-archive:$work/image.tar:ankusa:latest"
as_root rm -r --one-file-system "$work/layers"

step 'start the container'
new_host
guest 'systemctl --quiet enable --now docker; docker load' <"$work/image.tar"
follow operate/containers 'mkdir ankusa'
listener=$(manual operate/containers 'http: {')
guest "sed -i '/^http:/c $listener' ankusa/ankusa.yml"
run_container() { follow operate/containers 'docker run --detach' 'export AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret'; }
run_container
guest 'is_healthy() { [ "$(docker inspect --format {{.State.Health.Status}} ankusa)" = healthy ]; }; await is_healthy'

step 'a typing error fails the reload, but not the health check'
guest 'echo "sources: [" >>ankusa/ankusa.yml
  ! docker exec ankusa ankusa ctl reload || fail "the node accepted an invalid file"
  docker exec ankusa ankusa healthcheck
  docker exec ankusa ankusa ctl ready
  sed -i \$d ankusa/ankusa.yml
  docker exec ankusa ankusa ctl reload'

step 'the node stops cleanly, and Docker restarts a killed node'
node_url=http://127.0.0.1:4000 node_directory='$HOME/ankusa' start_backlog
guest 'docker stop ankusa; [ "$(docker wait ankusa)" = 0 ]; docker start ankusa; world more'
guest 'kill -KILL "$(docker inspect --format {{.State.Pid}} ankusa)"; world more'

step 'a new container has the store of the old one'
guest 'docker rm --force ankusa'
run_container
guest 'world more'
audit
kept_its_store 'docker exec ankusa'
