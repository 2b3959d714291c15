# Active Record's tests are in Debian's source package `rails`. They run with the libraries of Debian 12, in version 6.1.7.10.
ruby -e '%w[activerecord activejob pg sqlite3 bcrypt byebug].each { gem _1 }' || { echo "Debian has them in: ruby-"{activerecord,activejob,pg,sqlite3,bcrypt,byebug}; exit 1; }
"$here/../../scripts/debian-source.sh" rails "$packages" '*/activerecord' '*/tools'
cd "$packages/activerecord"
cat >test/config.yml <<'END'
default_connection: postgresql
connections:
  postgresql:
    arunit: {min_messages: warning}
    arunit2: {min_messages: warning}
    arunit_without_prepared_statements: {min_messages: warning, prepared_statements: false}
END

tests() {
    for name in activerecord_unittest{,2}; do createdb "$name" || return; done
    ruby -Ilib -Itest "$here/activerecord.rb" "$@"
    for name in activerecord_unittest{,2}; do dropdb "$name"; done
}
