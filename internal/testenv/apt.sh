# shellcheck shell=bash
# Other scripts source this file. Its functions unpack packages without installing them, and need no
# root.

# apt_init FOLDER [OPTION...] makes the other functions keep apt's lists and downloads in FOLDER, and
# pass the options to apt. The machine's sources and dpkg status apply unless an option replaces them.
apt_init() {
	apt_dir=$1
	shift
	mkdir -p "$apt_dir"/{lists,archives}/partial
	# Turn off the machine's hooks for apt-get update, because they would change files outside FOLDER.
	printf '#clear APT::Update::%s;\n' Pre-Invoke Post-Invoke Post-Invoke-Success >"$apt_dir/conf"
	apt_options=(-c "$apt_dir/conf" -o "Dir::State::lists=$apt_dir/lists" -o "Dir::Cache=$apt_dir"
		-o "Dir::Cache::archives=$apt_dir/archives" -o Dir::Cache::pkgcache=pkgcache.bin
		-o Debug::NoLocking=1 -o Acquire::Languages=none -o APT::Sandbox::User=root "$@")
}

# apt_get ARG... runs apt-get with the options of apt_init, and prints only warnings and errors.
apt_get() { apt-get -qq "${apt_options[@]}" "$@" >&2 </dev/null; }

# apt_field PACKAGE FIELD prints a field of the version that apt would fetch, such as Depends.
apt_field() { apt-cache "${apt_options[@]}" show --no-all-versions "$1" | sed -n "s/^$2: //p"; }

# apt_unpack FOLDER PACKAGE... unpacks the packages into FOLDER, even if they are installed. It also
# unpacks the libraries that they need and that are not installed.
apt_unpack() {
	local root=$1 deb name found
	shift
	rm -f "$apt_dir"/archives/*.deb
	apt_get -y --no-install-recommends --download-only --reinstall install "$@" || return
	for name; do # apt silently skips an installed package if its sources lack that version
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

# is_needed_library PACKAGE succeeds if the package is a library that must be unpacked. It fails for the
# libraries of Perl and LLVM, which take 110 MB and which no test uses.
is_needed_library() {
	case $1 in
	lib*-perl | libperl5* | libllvm* | libz3-*) false ;;
	lib* | zlib1g) true ;;
	*) false ;;
	esac
}
