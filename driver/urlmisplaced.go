package driver

// misplaced returns the remedy for a parameter that belongs to another store or to a config entry,
// or "" for any other name.
func misplaced(name string) string {
	switch name {
	case "fencing":
		return `remove it; it turns tokens on for Redis and Redlock, and the level that you accept is a config entry's key, as in "fencing: durable"`
	case "eviction":
		return "remove it; it is for Redis and Redlock"
	case "max_ttl", "quarantine":
		return "remove it; it is for Redlock"
	case "tick":
		return "remove it; it is for ZooKeeper"
	case "table":
		return "remove it, or keep locks in a table with postgres+table:// or mysql+table://"
	case "purpose", "start_if_down", "second_url", "copy_records":
		return "it is a key of a config entry, beside url"
	case "wait":
		return "limit a wait with max_wait, or with the command's --wait"
	}
	return ""
}
