// Records the newest timestamp of each table file, and skips the files without a recent one. See cursor.rs.

#include <algorithm>
#include <cstdlib>

#include "rocksdb/options.h"
#include "rocksdb/table_properties.h"

using namespace rocksdb;

namespace {

const char NEWEST[] = "shardforge.newest";

struct Collector : TablePropertiesCollector {
  uint64_t newest = 0;

  const char* Name() const override { return NEWEST; }
  // A key ends with its inverted timestamp. The deletion of a version counts like the version.
  Status AddUserKey(const Slice& key, const Slice&, EntryType type, SequenceNumber, uint64_t) override {
    uint64_t inverted = 0;
    if (8 <= key.size() && type != kEntryRangeDeletion) {
      for (size_t at = key.size() - 8; at < key.size(); at++) inverted = inverted << 8 | uint8_t(key[at]);
    }
    newest = std::max(newest, ~inverted);
    return Status::OK();
  }
  UserCollectedProperties GetReadableProperties() const override { return {}; }
  Status Finish(UserCollectedProperties* all) override {
    (*all)[NEWEST] = std::to_string(newest);
    return Status::OK();
  }
};

struct Factory : TablePropertiesCollectorFactory {
  const char* Name() const override { return NEWEST; }
  TablePropertiesCollector* CreateTablePropertiesCollector(Context) override { return new Collector; }
};

}  // namespace

// Both handles of the C interface begin with the object that they wrap. RocksDB defines them in db/c.cc: check that after an upgrade.
extern "C" void shardforge_record_newest(Options* options) {
  options->table_properties_collector_factories.push_back(std::make_shared<Factory>());
}

extern "C" void shardforge_skip_older(ReadOptions* options, uint64_t after) {
  options->total_order_seek = true;
  options->fill_cache = false;
  options->table_filter = [after](const TableProperties& file) {
    auto found = file.user_collected_properties.find(NEWEST);
    return found == file.user_collected_properties.end() || after < std::strtoull(found->second.c_str(), nullptr, 10);
  };
}
