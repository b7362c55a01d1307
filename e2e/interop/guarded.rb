# The application of package bypass, in classic Sinatra. Its defaults include Rack's method override
# and path cleaning. Usage: ENDPOINTS="PATTERN..." ruby guarded.rb -s puma -o HOST -p PORT
require "erb"
require "sinatra"

disable :logging

# No keep-alive: on a reused connection, Puma 5 takes 20 s to end its response to a malformed request.
set :server_settings, queue_requests: false

# Adds a route for each method that Sinatra can route. GET includes HEAD.
def any(pattern, **conditions, &handler)
  %i[get post put patch delete options link unlink].each { |verb| send(verb, pattern, conditions.dup, &handler) }
end

helpers do
  def guarded(name) = [200, { "X-Guarded" => name }, "secret"]
end

# If a POST is overridden to HEAD, Rack omits a body that Sinatra has announced, so the client would hang.
after { body "" if request.head? }

ENV.fetch("ENDPOINTS").split.each do |pattern|
  any pattern.sub("{id}", ":id") do |*values|
    [200, { "X-Endpoint" => "#{request.request_method} #{pattern} #{ERB::Util.url_encode(values.first)}" }, ""]
  end
end

any("/private(/*)?") { guarded "private" }
any("/strict(/*)?") { guarded "strict" }
get("/export") { guarded "export" }
any("/api/admin(/*)?") { guarded "admin" }
any("/users/:id(/*)?") { params[:id] == "spent" ? guarded("spent") : pass }
any("/orgs/:org/report(/*)?") { guarded "report" }
any("/shops/:shop/items/:id(/*)?") { params[:id] == "spent" ? guarded("item") : pass }
any("/tenants/b(/*)?") { guarded "tenant" }
any("/dashboard", host_name: /\Aadmin\.test\.?\z/i) { guarded "host" }
any("*") { "public" }
