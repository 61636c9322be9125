# shellcheck shell=bash
# The published modules, for the scripts that read this file in the top folder of a clone.

module=github.com/interlock-go/lock
# The root module and the libraries require each other, and replace each other with their folders:
# see internal/samerelease. The root requires the command in the same way. The command requires the
# root module and libraries, and has their checksums in its go.sum. It may have no replace
# directive, so before a push, tidy it with "../../scripts/local-origin go mod tidy".
libraries=(mysql kubernetes s3 mongodb lockotel zookeeper/kerberos storetest internal/harness/torture)
command=cmd/interlock
# These replace our modules with their folders, but "go mod tidy" copies the libraries' pins into them.
unpublished=(examples test)

# pins prints the path and version of each module of ours that the given ones require.
pins() { grep -hoE "$module(/[^ ]+)? v[^ ]+" "${@/%//go.mod}"; }

# require sets the pins of the modules in $2 and on. $1 has a path and a version on each line.
require() {
	local dir path
	for dir in "${@:2}"; do
		for path in $(pins "$dir" | cut -d' ' -f1); do
			go mod edit -require "$path@$(awk -v path="$path" '$1 == path { print $2 }' <<<"$1")" "$dir/go.mod"
			[ "$dir" != $command ] || go mod edit -dropreplace "$path" "$dir/go.mod"
		done
	done
}

# tidy runs "go mod tidy" in the given modules.
tidy() {
	# shellcheck disable=SC2016 # for the inner shell
	scripts/local-origin sh -ec 'for dir; do go mod tidy -C "$dir"; done' sh "$@"
}
