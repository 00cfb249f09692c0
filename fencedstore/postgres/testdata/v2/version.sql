select fencedstore.version()
