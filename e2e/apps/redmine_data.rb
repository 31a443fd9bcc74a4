# SPDX-License-Identifier: Apache-2.0
# A project, and an API key that is the database's password.
Redmine::DefaultData::Loader.load("en")
Setting.rest_api_enabled = "1"
Setting.notified_events = []
Project.create!(name: "Test", identifier: "test")
admin = User.find_by!(login: "admin")
admin.update!(must_change_passwd: false)
Token.create!(user: admin, action: "api").update_column(:value, ENV["PGPASSWORD"])
