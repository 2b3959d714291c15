# dbt: builds and tests a project, changes its input, builds it again, and reads the catalog.
install_from pypi dbt-postgres==1.9.1 dbt-core==1.9.10

export DO_NOT_TRACK=1 DBT_USE_COLORS=false
mkdir models seeds snapshots
echo '{name: shop, profile: shop, models: {+persist_docs: {relation: true, columns: true}}}' >dbt_project.yml
cat >profiles.yml <<END
shop:
  outputs:
    default: {type: postgres, host: $PGHOST, port: $PGPORT, user: $PGUSER, password: '', dbname: $PGDATABASE, schema: shop, threads: 2}
END
echo "select * from {{ ref('orders') }} where amount > 0" >models/paid.sql
echo "{{ config(materialized='table', indexes=[{'columns': ['customer'], 'unique': true}]) }}
    select customer, sum(amount) as total from {{ ref('paid') }} group by 1" >models/totals.sql
echo "{{ config(materialized='incremental', unique_key='id') }} select * from {{ ref('paid') }}" >models/ledger.sql
echo "{{ config(materialized='materialized_view') }} select max(amount) from {{ ref('ledger') }}" >models/largest.sql
echo 'models: [{name: totals, description: Sums, columns: [{name: customer, data_tests: [unique, not_null]}]}]' >models/schema.yml
echo "snapshots: [{name: history, relation: ref('orders'), config: {unique_key: id, strategy: check, check_cols: [amount]}}]" >snapshots/history.yml

printf '%s\n' id,customer,amount 1,ann,10 2,bob,20 3,bob,0 >seeds/orders.csv
dbt build
sql -c 'TABLE shop.totals ORDER BY 1' | is 'ann|10' 'bob|20'

printf '%s\n' id,customer,amount 2,bob,25 3,bob,0 4,bob,5 >seeds/orders.csv
dbt build
sql -c 'TABLE shop.totals' -c 'TABLE shop.largest' | is 'bob|30' 25
sql -c 'TABLE shop.ledger ORDER BY 1' | is '1|ann|10' '2|bob|25' '4|bob|5'
sql -c 'SELECT amount, dbt_valid_to IS NULL FROM shop.history WHERE id = 2 ORDER BY 1' | is '20|f' '25|t'

dbt docs generate
has '"comment": "Sums"' '"type": "MATERIALIZED VIEW"' '"errors": null' <target/catalog.json
