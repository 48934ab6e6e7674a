"""A web application with settings and a job, under real servers that fork and reload."""
