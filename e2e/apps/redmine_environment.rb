# SPDX-License-Identifier: Apache-2.0
# Redmine's config/additional_environment.rb
config.log_level = :warn
config.exceptions_app = ->(env) { [500, {}, [env["action_dispatch.exception"].message]] }
