#!/bin/sh
# The entry point of the image: runs `assent` with the arguments of the container.
# Outside a container, `assent node` and `assent up` need no settings. Here nobody would reach their ports, so
# this shows a line that works. It does not run that line, because a node of a cluster that has lost its
# settings must not serve an empty store to everybody.

lacks_settings() {
    case $* in
        node) [ -z "${ASSENT_SEEDS:-}${ASSENT_NAME:-}${ASSENT_CONFIG:-}" ] ;;
        up) [ ! -w . ] ;;
        *) false ;;
    esac
}

if lacks_settings "$@"; then
    cat >&2 <<'END'
assent: this container needs settings. To try one node without encryption, run:

  docker run --rm -p 127.0.0.1:7001:7001 -p 127.0.0.1:2379:2379 assent node --name n1 --cluster n1=tcp://127.0.0.1:7101 --etcd 0.0.0.0:2379 --insecure

For a node of a cluster, set ASSENT_SEEDS. docs/containers.md has the lines for that, for Compose and for Helm.
END
    exit 2
fi
exec assent "$@"
