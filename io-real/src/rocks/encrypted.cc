// Connects RocksDB's encrypted file system to the cipher in environment.rs. RocksDB's C interface has no such function.

#include <array>
#include <cstring>

#include "rocksdb/env_encryption.h"

using namespace rocksdb;

namespace {

// Each file begins with a random nonce.
using Nonce = std::array<char, 16>;

// The same layout as in environment.rs.
struct Cipher {
  const void* keys;
  void (*apply)(const void* keys, const char* nonce, uint64_t offset, char* data, size_t size);
  void (*draw)(char* nonce);
};

struct Stream : BlockAccessCipherStream {
  Cipher cipher;
  Nonce nonce;

  size_t BlockSize() override { return 1; }
  void AllocateScratch(std::string&) override {}
  Status Encrypt(uint64_t offset, char* data, size_t size) override {
    if (0 < size) cipher.apply(cipher.keys, nonce.data(), offset, data, size);
    return Status::OK();
  }
  Status Decrypt(uint64_t offset, char* data, size_t size) override { return Encrypt(offset, data, size); }
  Status EncryptBlock(uint64_t offset, char* data, char*) override { return Encrypt(offset, data, 1); }
  Status DecryptBlock(uint64_t offset, char* data, char*) override { return Encrypt(offset, data, 1); }
};

struct Provider : EncryptionProvider {
  Cipher cipher;

  const char* Name() const override { return "ShardForge"; }
  size_t GetPrefixLength() const override { return sizeof(Nonce); }
  Status AddCipher(const std::string&, const char*, size_t, bool) override { return Status::NotSupported(); }
  Status CreateNewPrefix(const std::string&, char* prefix, size_t size) const override {
    std::memset(prefix, 0, size);
    cipher.draw(prefix);
    return Status::OK();
  }
  Status CreateCipherStream(const std::string& name, const EnvOptions&, Slice& prefix,
                            std::unique_ptr<BlockAccessCipherStream>* result) override {
    if (prefix.size() < sizeof(Nonce)) return Status::Corruption(name, "the file is too short");
    auto stream = std::make_unique<Stream>();
    stream->cipher = cipher;
    std::memcpy(stream->nonce.data(), prefix.data(), sizeof(Nonce));
    *result = std::move(stream);
    return Status::OK();
  }
};

}  // namespace

extern "C" Env* shardforge_encrypted_env(Env* plain, Cipher cipher) {
  auto provider = std::make_shared<Provider>();
  provider->cipher = cipher;
  return NewEncryptedEnv(plain, provider);
}
