# Filters of jq that the library lacks or defines differently.

def join_all($separator): join($separator);
def join($separator): [.[] | if . == null then "" end] | join_all($separator);
def @tsv:
  def escape($from; $to): split($from) | join($to);
  map(if isstring then escape("\\"; "\\\\") | escape("\t"; "\\t") | escape("\n"; "\\n") | escape("\r"; "\\r") end) | join("\t");
def @csv: map(if isstring then "\"" + (split("\"") | join("\"\"")) + "\"" end) | join(",");
def IN(values): . as $wanted | any(values; . == $wanted);
def IN(source; values): any(source; IN(values));
def INDEX(rows; key): [rows | {key: (key | tostring), value: .}] | from_entries;
def INDEX(key): INDEX(.[]; key);
def leaf_paths: paths(scalars);
