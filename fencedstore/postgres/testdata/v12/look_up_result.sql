select current_setting('fencedstore.claimed')
