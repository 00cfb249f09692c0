# shellcheck shell=bash
# Unpacks packages without installing them, and without root: functions for scripts that source this file.

# apt_init FOLDER [OPTION...] makes the other functions keep apt's lists and downloads in FOLDER.
# They pass the options to apt. The machine's sources and dpkg status apply unless an option replaces them.
apt_init() {
	apt_dir=$1
	shift
	mkdir -p "$apt_dir"/{lists,archives}/partial
	# The machine's hooks would update the machine's own files.
	printf '#clear APT::Update::%s;\n' Pre-Invoke Post-Invoke Post-Invoke-Success >"$apt_dir/conf"
	apt_options=(-c "$apt_dir/conf" -o "Dir::State::lists=$apt_dir/lists" -o "Dir::Cache=$apt_dir"
		-o "Dir::Cache::archives=$apt_dir/archives" -o Dir::Cache::pkgcache=pkgcache.bin
		-o Debug::NoLocking=1 -o Acquire::Languages=none -o APT::Sandbox::User=root "$@")
}

# apt_get ARG... prints only warnings and errors.
apt_get() { apt-get -qq "${apt_options[@]}" "$@" >&2 </dev/null; }

# apt_field PACKAGE FIELD prints a field of the version that apt would fetch, such as Depends.
apt_field() { apt-cache "${apt_options[@]}" show --no-all-versions "$1" | sed -n "s/^$2: //p"; }

# apt_unpack FOLDER PACKAGE... unpacks the packages, even installed ones, and the libraries that they lack.
apt_unpack() {
	local root=$1 deb name found
	shift
	rm -f "$apt_dir"/archives/*.deb
	apt_get -y --no-install-recommends --download-only --reinstall install "$@" || return
	for name; do # apt silently passes over an installed version that its sources lack
		found=("$apt_dir/archives/$name"_*.deb)
		if ! [ -e "${found[0]}" ]; then
			echo "apt cannot fetch $name" >&2
			return 1
		fi
	done
	mkdir -p "$root"
	for deb in "$apt_dir"/archives/*.deb; do
		name=${deb##*/}
		name=${name%%_*}
		if [[ " $* " = *" $name "* ]] || is_needed_library "$name"; then
			dpkg-deb -x "$deb" "$root" || return
		fi
	done
	rm -rf "$root"/usr/share/{doc,man,locale,info}
}

# is_needed_library PACKAGE leaves out perl and LLVM, which take 110 MB, and which no test uses.
is_needed_library() {
	case $1 in
	lib*-perl | libperl5* | libllvm* | libz3-*) false ;;
	lib* | zlib1g) true ;;
	*) false ;;
	esac
}
