ALTER TABLE notes ADD mood mood NOT NULL DEFAULT 'calm';
