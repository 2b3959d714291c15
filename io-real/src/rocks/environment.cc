// A file system for RocksDB in which a thread can read without waiting for the disk. See environment.rs.

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#include <cerrno>
#include <system_error>
#include <utility>

#include "rocksdb/file_system.h"

using namespace rocksdb;

namespace {

thread_local bool may_wait = true;
thread_local bool has_missed = false;

IOStatus miss() {
  has_missed = true;
  return IOStatus::IOError("not in memory");
}

IOStatus failure(const char* action, const std::string& name) {
  int number = errno;
  std::string reason = std::generic_category().message(number);
  return number == ENOENT ? IOStatus::PathNotFound(action + name, reason) : IOStatus::IOError(action + name, reason);
}

// RocksDB's own class does not reveal its descriptor.
struct TableFile : FSRandomAccessFile {
  std::string name;
  int descriptor;

  TableFile(const std::string& name, int descriptor) : name(name), descriptor(descriptor) {}
  ~TableFile() override { close(descriptor); }

  IOStatus Read(uint64_t offset, size_t size, const IOOptions&, Slice* result, char* scratch, IODebugContext*) const override {
    *result = Slice(scratch, 0);
    if (!may_wait) {
      // Any failure counts as a miss. The read that waits then finds the end of the file, or the error.
      iovec buffer{scratch, size};
      if (preadv2(descriptor, &buffer, 1, offset, RWF_NOWAIT) != ssize_t(size)) return miss();
      *result = Slice(scratch, size);
      return IOStatus::OK();
    }
    size_t done = 0;
    while (done < size) {
      ssize_t count = pread(descriptor, scratch + done, size - done, offset + done);
      if (count == 0) break;
      if (count < 0 && errno != EINTR) return failure("While reading ", name);
      if (0 < count) done += count;
    }
    *result = Slice(scratch, done);
    return IOStatus::OK();
  }

  IOStatus Prefetch(uint64_t offset, size_t size, const IOOptions& options, IODebugContext*) override {
    if (!may_wait) return IOStatus::OK();
    // A scan then reads ahead into a buffer of its own, with one call for many blocks.
    if (options.io_activity == Env::IOActivity::kDBIterator) return IOStatus::NotSupported();
    return readahead(descriptor, offset, size) < 0 ? failure("While reading ahead in ", name) : IOStatus::OK();
  }

  void Hint(AccessPattern pattern) override {
    if (pattern == kRandom) posix_fadvise(descriptor, 0, 0, POSIX_FADV_RANDOM);
  }

  IOStatus GetFileSize(uint64_t* size) override {
    struct stat status;
    if (fstat(descriptor, &status) < 0) return failure("While measuring ", name);
    *size = status.st_size;
    return IOStatus::OK();
  }
};

struct Files : FileSystemWrapper {
  Files() : FileSystemWrapper(FileSystem::Default()) {}

  const char* Name() const override { return "ShardForgeFiles"; }
  IOStatus NewRandomAccessFile(const std::string& name, const FileOptions&, std::unique_ptr<FSRandomAccessFile>* result,
                               IODebugContext*) override {
    if (!may_wait) return miss();
    int descriptor = TEMP_FAILURE_RETRY(open(name.c_str(), O_RDONLY | O_CLOEXEC));
    if (descriptor < 0) return failure("While opening ", name);
    *result = std::make_unique<TableFile>(name, descriptor);
    return IOStatus::OK();
  }
};

}  // namespace

// The handle of the C interface. RocksDB defines it in db/c.cc: compare the two after an upgrade.
struct rocksdb_env_t {
  Env* rep;
  bool is_default;
};

extern "C" Env* shardforge_plain_env() {
  static Env* plain = NewCompositeEnv(std::make_shared<Files>()).release();
  return plain;
}

// With `is_default` the environment is never deleted, so background threads can use it until the process ends.
extern "C" rocksdb_env_t* shardforge_env_handle(Env* environment) { return new rocksdb_env_t{environment, true}; }

extern "C" bool shardforge_allow_waits(bool is_allowed) {
  may_wait = is_allowed;
  return std::exchange(has_missed, false);
}
