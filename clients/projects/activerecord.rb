# Runs files of Active Record's tests, and writes the result of each test to the file RESULTS.
files = Dir.glob(ARGV.empty? ? "**/*" : ARGV, base: "test/cases").grep(/_test\.rb$/).grep_v(%r{^adapters/(?!postgresql)})
ARGV.replace(%w[--seed 1])
ENV["MT_NO_PLUGINS"] = "1"
require "cases/helper"

# The file that defines each class of tests.
labels = {}
files.each do |file|
  require "cases/#{file}"
  Minitest::Runnable.runnables.each { |own| labels[own.name] ||= file }
end

results = File.open(ENV.fetch("RESULTS"), "w").tap { |file| file.sync = true }
Minitest::SummaryReporter.prepend(Module.new do
  define_method(:record) do |test|
    result = { "." => "passed", "S" => "skipped" }.fetch(test.result_code, "failed")
    results.puts [result, labels[test.klass], "#{test.klass}##{test.name}"].join("\t")
    warn test.to_s if result == "failed"
    super(test)
  end
end)
Minitest.singleton_class.prepend(Module.new do
  define_method(:__run) { |*arguments| super(*arguments).tap { results.puts "end" } }
end)
