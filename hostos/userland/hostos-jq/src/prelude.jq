# The functions of jq's manual that are written in its own language. Some replace those of jaq-core.

# Types
def _of_type($name): select(type == $name);
def nulls: _of_type("null");
def booleans: _of_type("boolean");
def numbers: _of_type("number");
def strings: _of_type("string");
def arrays: _of_type("array");
def objects: _of_type("object");
def values: select(. != null);
def iterables: select(. >= []);
def scalars: select(. < []);
def isnan: . == nan;
def isinfinite: . == infinite or . == -infinite;

# Numbers
def abs: if . < 0 then -. else . end;
def pow($base; $power): $base | _power($power);

# Arrays
def add(f): reduce f as $item (null; . + $item);
def add: add(.[]);
def reverse: [.[length - 1 - range(length)]];
def group_by(f): _groups(map([f]));
def sort_by(f): [group_by(f)[][]];
def unique_by(f): [group_by(f)[][0]];
def min_by(f): group_by(f)[0][0];
def max_by(f): group_by(f)[-1][-1];
def sort: sort_by(.);
def unique: unique_by(.);
def min: min_by(.);
def max: max_by(.);
def flatten($depth):
  if $depth < 0 then error("flatten depth must not be negative")
  else [.[] | if type == "array" and $depth > 0 then flatten($depth - 1)[] else . end] end;
def flatten: flatten(infinite);
def transpose: [range(map(length) | max // 0) as $column | map(.[$column])];
def index($part): indices($part)[0];
def rindex($part): indices($part)[-1];
def inside($whole): . as $part | $whole | contains($part);
def IN(choices): . as $item | any(choices; . == $item);
def IN(items; choices): any(items; IN(choices));

# Objects and paths
def keys: keys_unsorted | sort;
def in($container): . as $key | $container | has($key);
def from_entries:
  reduce .[] as $entry ({};
    .[$entry | .key // .k // .Key // .name // .Name | tostring] =
      ($entry | if has("value") then .value elif has("v") then .v else .Value end));
def with_entries(f): [to_entries[] | f] | from_entries;
def INDEX(items; key): reduce items as $item ({}; . + {($item | key | tostring): $item});
def INDEX(key): INDEX(.[]; key);
def delpaths($paths): _delete($paths);
def del(f): delpaths([path(f)]);
def pick(f): reduce path_value(f) as [$path, $value] (null; setpath($path; $value));
def leaf_paths: paths(scalars);
def walk(f): def visit: (if type == "array" then map(visit) else .[]? |= visit end) | f; visit;
def tostream:
  def events($path):
    if . >= [] and length > 0
    then keys_unsorted as $keys | ($keys[] as $key | .[$key] | events($path + [$key])), [$path + $keys[-1:]]
    else [$path, .] end;
  events([]);

# Strings
def join($separator): [.[]] | _join($separator);
def split($separator): if type == "string" then . / $separator else error("split input must be a string") end;
def trim: ltrim | rtrim;
def ltrimstr($start): if (try startswith($start) catch false) then .[$start | length:] else . end;
def rtrimstr($end_): if (try endswith($end_) catch false) then .[:length - ($end_ | length)] else . end;

# Regular expressions
def _named: [.captures[] | select(.name) | {key: .name, value: .string}] | from_entries;
def _between($found):
  [0, ($found[] | .offset, .offset + .length), null] as $cuts
  | [range(0; $cuts | length; 2) as $at | .[$cuts[$at]:$cuts[$at + 1]]];
def match($regex; $flags): _match($regex; $flags)[];
def match($regex): if ($regex | type) == "array" then match($regex[0]; $regex[1]) else match($regex; null) end;
def test($regex; $flags): isempty(match($regex; $flags)) | not;
def test($regex): isempty(match($regex)) | not;
def capture($regex; $flags): match($regex; $flags) | _named;
def capture($regex): match($regex) | _named;
def scan($regex; $flags): match($regex; "g" + $flags) | if .captures == [] then .string else [.captures[].string] end;
def scan($regex): scan($regex; null);
def split($regex; $flags): _between(_match($regex; "g" + $flags));
def splits($regex; $flags): split($regex; $flags)[];
def splits($regex): splits($regex; null);
def sub($regex; replacement; $flags):
  _match($regex; $flags) as $found | _between($found) as $kept
  | reduce range($found | length) as $at ($kept[0]; . + ($found[$at] | _named | replacement) + $kept[$at + 1]);
def sub($regex; replacement): sub($regex; replacement; null);
def gsub($regex; replacement; $flags): sub($regex; replacement; "g" + $flags);
def gsub($regex; replacement): sub($regex; replacement; "g");

# Formats
def _replace($old; $new): split($old) | join($new);
def _row(string; $separator):
  if type == "array" then map(if type == "string" then string else . end) | join($separator)
  else error("\(type) (\(tojson)) cannot be formatted as a row, only an array can") end;
def @text: tostring;
def @json: tojson;
def @uri: tostring | _uri;
def @base64: tostring | _base64;
def @base64d: tostring | _base64d;
def @csv: _row("\"" + _replace("\""; "\"\"") + "\""; ",");
def @tsv: _row(_replace("\\"; "\\\\") | _replace("\t"; "\\t") | _replace("\n"; "\\n") | _replace("\r"; "\\r"); "\t");
def @sh:
  [if type == "array" then .[] else . end
   | if type == "string" then "'" + _replace("'"; "'\\''") + "'" elif . == null then "null" else . end] | join(" ");
def @html:
  tostring | _replace("&"; "&amp;") | _replace("<"; "&lt;") | _replace(">"; "&gt;") | _replace("'"; "&apos;")
  | _replace("\""; "&quot;");

# Dates
def todateiso8601: strftime("%Y-%m-%dT%H:%M:%SZ");
def fromdateiso8601: strptime("%Y-%m-%dT%H:%M:%SZ") | mktime;
def todate: todateiso8601;
def fromdate: fromdateiso8601;

# Input and output
def input: first(inputs, error("No more inputs"));
def debug(messages): (["DEBUG:", (messages)] | tojson + "\n" | stderr | empty), .;
def debug: debug(.);
def halt: 0 | _halt;
def halt_error($code): (if type == "string" then . else tojson + "\n" end) | stderr | $code | _halt;
def halt_error: halt_error(5);
