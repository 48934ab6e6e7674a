# A job loads a catalogue of 2 MB.
python3 -c 'import json; print(json.dumps({f"item{n}": "x" * 4000 for n in range(500)}))' > items.json
assent import items.json --prefix /items
test "$(assent ls /items | wc -l)" -eq 500
