# langchain-postgres: adds, searches, filters and deletes documents in both of its vector stores. The embeddings need no model.
install_from pypi langchain-postgres==0.0.19 'psycopg[binary]==3.3.11'

timeout 180 python - <<'END'
import os, uuid
from langchain_core.embeddings import DeterministicFakeEmbedding
from langchain_postgres import Column, PGEngine, PGVector, PGVectorStore
from langchain_postgres.v2.indexes import HNSWIndex, HNSWQueryOptions

url = os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg:")
embeddings = DeterministicFakeEmbedding(size=16)
ids = [str(uuid.UUID(int=n)) for n in range(30)]

def check(store):
    def found(k, **options):
        return [document.metadata["n"] for document in store.similarity_search("text 7", k=k, **options)]
    store.add_texts([f"text {n}" for n in range(30)], [{"n": n, "kind": "abc"[n % 3]} for n in range(30)], ids=ids)
    assert found(1) == [7]
    assert sorted(found(9, filter={"$and": [{"n": {"$gte": 24}}, {"kind": {"$in": ["a", "b"]}}]})) == [24, 25, 27, 28]
    assert found(1, filter={"kind": {"$exists": True}}) == [7]
    assert len(store.max_marginal_relevance_search("text 7", k=3)) == 3
    store.delete([ids[7]])
    store.add_texts(["text 7"], [{"n": 8, "kind": "c"}], ids=[ids[8]])
    assert found(1) == [8] and len(found(35)) == 29

store = PGVector(embeddings, connection=url, collection_name="notes")
check(store)
store.delete_collection()

engine = PGEngine.from_connection_string(url)
engine.init_vectorstore_table("notes", 16, metadata_columns=[Column("n", "integer"), Column("kind", "text")])
store = PGVectorStore.create_sync(engine, embeddings, "notes", metadata_columns=["n", "kind"], index_query_options=HNSWQueryOptions(ef_search=60))
store.apply_vector_index(HNSWIndex(name="near"), concurrently=True)
check(store)
store.reindex("near")
assert store.is_valid_index("near")
store.drop_vector_index("near")
END
