# Redmine: runs its migrations, creates a project and issues through its API, and renders pages.
redmine=/usr/share/redmine
needs $redmine redmine redmine-pgsql dbconfig-no-thanks

# Debian's Redmine has one directory for each instance. This instance uses the current directory.
mkdir config log tmp files
echo "production: {adapter: postgresql, database: $PGDATABASE}" >config/database.yml
printf '%s\n' "eval_gemfile '$redmine/Gemfile'" "gem 'pg', '~> 1.2'" "gem 'webrick'" >Gemfile
REDMINE_INSTANCE=$(realpath --no-symlinks --relative-to $redmine/instances .)
export REDMINE_INSTANCE BUNDLE_GEMFILE=$PWD/Gemfile SCHEMA=$PWD/schema.rb RAILS_ENV=production REDMINE_LANG=en SECRET_KEY_BASE=test
bundle install --local --quiet
env -C $redmine bundle exec rake db:migrate
env -C $redmine bundle exec rake redmine:load_default_data
sql -c "INSERT INTO settings (name, value) VALUES ('rest_api_enabled', '1')" -c 'UPDATE users SET must_change_passwd = false'
serve robots.txt env -C $redmine bundle exec rackup -s webrick -o 127.0.0.1 -p "$http_port"

api() { http "$@" -u admin:admin || { tail -n 30 log/production.log >&2; return 1; }; }
api projects.json --json '{"project": {"name": "Garden", "identifier": "garden"}}'
api projects/garden/issues.json --json '{"issue": {"subject": "Plant trees"}}'
api projects/garden/issues.json --json '{"issue": {"subject": "Dig holes", "parent_issue_id": 1, "estimated_hours": 3}}'
api issues/2.json -X PUT --json '{"issue": {"done_ratio": 50, "notes": "The spade broke"}}'
api issues/1.json | has '"done_ratio":50' '"total_estimated_hours":3'
api 'search.json?q=SPADE' | has '"total_count":1\b' 'Dig holes'
for page in 'issues?set_filter=1&group_by=status' issues/gantt activity; do
    api "projects/garden/$page" | has 'Plant trees' 'Dig holes'
done
api issues/1.json -X DELETE
api issues.json | has '"total_count":0'
