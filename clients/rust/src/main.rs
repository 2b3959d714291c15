//! Migrates with sqlx, changes the rows with Diesel, and reflects and drops with tokio-postgres.

type Outcome = Result<(), Box<dyn std::error::Error>>;

diesel::table! { notes { id -> Integer, title -> Text, tags -> Array<Text> } }

async fn with_sqlx(url: &str) -> Outcome {
    use sqlx::{Column, Row, TypeInfo};
    let pool = sqlx::PgPool::connect(url).await?;
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("migrations");
    let migrator = sqlx::migrate::Migrator::new(folder).await?;
    migrator.run(&pool).await?;
    migrator.run(&pool).await?;
    let insert = || {
        sqlx::query("INSERT INTO notes (title, tags) VALUES ($1, $2) RETURNING *")
            .bind("first")
            .bind(["a", "b"])
    };
    let row = insert().fetch_one(&pool).await?;
    assert_eq!(row.get::<Vec<String>, _>("tags"), ["a", "b"]);
    assert_eq!(row.column("mood").type_info().name(), "mood");
    let error = insert().execute(&pool).await.unwrap_err();
    assert_eq!(
        error.as_database_error().and_then(|error| error.constraint()),
        Some("notes_title_key")
    );
    pool.close().await;
    Ok(())
}

fn with_diesel(url: &str) -> Outcome {
    use diesel::prelude::*;
    use crate::notes::dsl::{notes, tags, title};
    let connection = &mut PgConnection::establish(url)?;
    connection.transaction(|connection| {
        let insert =
            || diesel::insert_into(notes).values(vec![title.eq("first"), title.eq("second")]);
        assert!(connection.transaction(|connection| insert().execute(connection)).is_err());
        insert().on_conflict(title).do_update().set(tags.eq(vec!["c"])).execute(connection)
    })?;
    assert_eq!(
        notes.filter(tags.contains(vec!["c"])).select(title).load::<String>(connection)?,
        ["first"]
    );
    Ok(())
}

async fn with_tokio_postgres(url: &str) -> Outcome {
    let (mut client, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    let query = client.prepare("SELECT title, mood FROM notes WHERE id > $1 ORDER BY id").await?;
    assert_eq!(
        *query.columns()[1].type_().kind(),
        tokio_postgres::types::Kind::Enum(vec!["calm".into(), "loud".into()])
    );
    let transaction = client.transaction().await?;
    let portal = transaction.bind(&query, &[&0]).await?;
    for title in ["first", "second"] {
        assert_eq!(transaction.query_portal(&portal, 1).await?[0].get::<_, &str>(0), title);
    }
    transaction.commit().await?;
    Ok(client.batch_execute("DROP TABLE notes; DROP TYPE mood").await?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let url = std::env::var("DATABASE_URL")?;
    with_sqlx(&url).await?;
    with_diesel(&url)?;
    with_tokio_postgres(&url).await
}
