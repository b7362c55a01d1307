import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.output.ArrayOutput;
import io.lettuce.core.protocol.CommandArgs;
import io.lettuce.core.protocol.ProtocolKeyword;
import java.io.File;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.StringJoiner;
import java.util.zip.ZipFile;
import redis.clients.jedis.Jedis;

/**
 * Asks a node with Lettuce, and with Jedis, and prints the results of four requests under a limit of three, as JSON. It also sends
 * unusual limits to the script in each jar of Spring Cloud Gateway. The arguments are the address, the token and the folder of jars.
 */
class AskRedis {
    /** The command of redis-cell. */
    enum Command implements ProtocolKeyword {
        THROTTLE;

        @Override
        public byte[] getBytes() {
            return "CL.THROTTLE".getBytes(StandardCharsets.US_ASCII);
        }
    }

    /** Runs a script of Spring several times, and returns 1 for each admission and 0 for each denial. */
    static String decide(Jedis jedis, String script, String key, long rate, long burst, long cost, int times) {
        StringJoiner all = new StringJoiner(" ", "\"", "\"");
        for (int i = 0; i < times; i++) {
            String now = "" + System.currentTimeMillis() / 1000;
            Object answer = jedis.eval(script, 2, key + ".tokens", key + ".timestamp", "" + rate, "" + burst, now, "" + cost);
            all.add(((List<?>) answer).get(0).toString());
        }
        return all.toString();
    }

    /** Returns the decisions of each version's script on unusual limits, as JSON. */
    static String unusual(Jedis jedis, File folder) throws IOException {
        StringJoiner versions = new StringJoiner(",", "{", "}");
        for (File file : folder.listFiles((dir, name) -> name.startsWith("spring-cloud-gateway"))) {
            String version = file.getName().replaceAll(".*-|[.]jar", "");
            try (ZipFile jar = new ZipFile(file)) {
                byte[] text = jar.getInputStream(jar.getEntry("META-INF/scripts/request_rate_limiter.lua")).readAllBytes();
                String script = new String(text, StandardCharsets.UTF_8);
                versions.add("\"" + version + "\":{\"none\":" + decide(jedis, script, version + "none", 1, 0, 1, 2)
                        + ",\"large\":" + decide(jedis, script, version + "large", 20000, 1728000000, 864000000, 3)
                        + ",\"longKey\":" + decide(jedis, script, version + "k".repeat(700), 1, 1200, 600, 3) + "}");
            }
        }
        return versions.toString();
    }

    public static void main(String[] args) throws IOException {
        String[] addr = args[0].split(":");
        List<Object> throttle = new ArrayList<>();
        RedisURI uri = RedisURI.builder().withHost(addr[0]).withPort(Integer.parseInt(addr[1])).withDatabase(3).withPassword(args[1].toCharArray()).build();
        RedisClient client = RedisClient.create(uri);
        try (var connection = client.connect()) {
            for (int i = 0; i < 4; i++) {
                var words = new CommandArgs<>(StringCodec.UTF8).addKey("java").add(2).add(1).add(3600);
                throttle.add(connection.sync().dispatch(Command.THROTTLE, new ArrayOutput<>(StringCodec.UTF8), words).subList(0, 3));
            }
        } finally {
            client.shutdown();
        }
        List<Object> library = new ArrayList<>();
        String versions;
        try (Jedis jedis = new Jedis(addr[0], Integer.parseInt(addr[1]))) {
            jedis.auth(args[1]);
            for (int i = 0; i < 4; i++) {
                // The script of Spring Cloud Gateway. The first request takes all 1,000 tokens, and one token is added each second.
                Object answer = jedis.evalsha("0ad5736ed1c04aae6ec194376c784b89b8c08a7a", 2, "tokens", "timestamp", "1", "1000", "", "1000");
                library.add(((List<?>) answer).get(0));
            }
            versions = unusual(jedis, new File(args[2]));
        }
        System.out.println("{\"throttle\":" + throttle + ",\"library\":" + library + ",\"versions\":" + versions + "}");
    }
}
