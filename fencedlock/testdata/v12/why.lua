







return redis.call('GET', KEYS[1]) == ARGV[1] and 'forced' or 'absent'
