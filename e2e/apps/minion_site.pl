# SPDX-License-Identifier: Apache-2.0
# The job queue Minion, whose stock worker waits with LISTEN. /write enqueues a job, and the job stores its key in items.
use Mojolicious::Lite -signatures;

app->mode('production')->log->level('error');
app->secrets([$ENV{PGPASSWORD}]);
plugin Minion => {Pg => $ENV{DATABASE_URL}};
app->minion->add_task(store => sub ($job, $key) { $job->minion->backend->pg->db->query('insert into items (name) values (?)', $key) });

helper 'reply.exception' => sub ($c, $error) { $c->render(status => 500, text => "$error") };
any '/read'  => sub ($c) { $c->render(text => $c->minion->jobs({states => ['inactive']})->total) };
any '/write' => sub ($c) { $c->render(text => $c->minion->enqueue(store => [$c->param('key')])) };

app->start;
