# Active Record: migrates, loads fixtures, queries, locks rows from three threads, and dumps the schema.
needs ruby ruby-activerecord ruby-pg

echo 'first: {title: First, author_id: 1}' >books.yml
echo 'ann: {id: 1, name: Ann}' >authors.yml
ruby - <<'END'
gem 'activerecord', '~> 6.1.7'
require 'active_record'
require 'active_record/fixtures'
require 'active_support/all'
require 'minitest/autorun'

ActiveRecord::Base.establish_connection(ENV['DATABASE_URL'])
class Author < ActiveRecord::Base; has_many :books; end
class Book < ActiveRecord::Base; belongs_to :author; end
ActiveRecord::Schema.define do
  create_table(:authors) { |t| t.string :name, index: { unique: true }; t.integer :visits, default: 0 }
  create_table(:books) { |t| t.references :author, foreign_key: true; t.text :title; t.jsonb :facts; t.string :tags, array: true }
end

describe 'Active Record' do
  let(:connection) { ActiveRecord::Base.connection }
  let(:author) { Author.create!(name: name) }

  it 'loads a book before its author' do
    ActiveRecord::FixtureSet.create_fixtures('.', %w[books authors])
    assert_equal [%w[Ann First]], Author.joins(:books).pluck(:name, :title)
    assert_raises(ActiveRecord::InvalidForeignKey) { Book.create!(author_id: -1) }
  end

  it 'stores arrays and JSON' do
    author.books.create!(facts: { pages: 7 }, tags: %w[a b])
    assert_equal [%w[a b]], Book.where('facts @> ?', { pages: 7 }.to_json).pluck(:tags)
  end

  it 'validates without regard to case' do
    strict = Class.new(Author) { validates :name, uniqueness: { case_sensitive: false } }
    refute strict.new(name: author.name.upcase).valid?
  end

  it 'sends a statement of 2 MB' do
    Book.insert_all!([{ author_id: author.id, title: 'x' * 10_000 }] * 200)
    assert_equal 2_000_000, author.books.sum('length(title)')
  end

  it 'locks rows' do
    id = author.id
    visit = -> { Author.transaction { Author.lock.find(id).then { |row| row.update!(visits: row.visits + 1) } } }
    Array.new(3) { Thread.new { 5.times { visit.call } } }.each(&:join)
    assert_equal 15, author.reload.visits
  end

  it 'prepares a statement again after a table changes' do
    Author.find(author.id)
    connection.execute('ALTER TABLE authors ADD born int DEFAULT 1970')
    assert_equal 1970, Author.find(author.id)[:born]
  end

  it 'sends a statement of 2 MiB' do
    assert_equal 0, Author.where('name = ?', 'x' * (2 << 20)).count
  end

  it 'explains a query with parameters' do
    assert_match(/QUERY PLAN.*authors/m, Author.where(name: 'Ann').explain)
  end

  it 'dumps the schema' do
    schema = ActiveRecord::SchemaDumper.dump(connection, StringIO.new).string
    ['"tags", array: true', '"visits", default: 0', 'unique: true', 'add_foreign_key "books", "authors"'].each { assert_includes schema, _1 }
  end
end
END
