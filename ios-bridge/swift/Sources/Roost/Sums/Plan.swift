import Foundation

/// A plan or a committee request failed verification.
struct VerificationError: Error, Equatable {
    let reason: String

    init(_ reason: String) {
        self.reason = reason
    }
}

/// The devices, committee and parameters of a secure sum. The phone verifies it before submitting (SUM-011).
struct Plan: Sendable {
    struct Device: Decodable, Sendable {
        let id: String
        let keys: PublicKeys
        /// Whether the device may go offline after submitting its input.
        let leaves: Bool
        let hasCertificate: Bool

        init(from decoder: any Decoder) throws {
            let fields = try FieldReader(decoder)
            id = try fields.required("id")
            keys = try PublicKeys(from: decoder)
            leaves = try fields.optional("leaves") ?? false
            let card: JSON? = try fields.optional("card")
            hasCertificate = card != nil
        }
    }

    let sumID: String
    let devices: [Device]
    let members: [Int]
    let threshold: Int
    let atLeast: Int
    let limit: Double?
    let pairProbability: Double
    let minNeighbours: Int
    private(set) var digest = Data()

    init(text: Data) throws {
        guard let plan = try? Plan(payload: text) else { throw VerificationError("it is malformed") }
        self = plan
        digest = Crypto.sha256(text)
    }

    /// Verifies the plan, and returns this phone's index in `devices`.
    func verify(for sumID: String, device: String, keys: PublicKeys) throws -> Int {
        guard let position = devices.firstIndex(where: { $0.id == device }),
            devices[position].keys.sign == keys.sign, devices[position].keys.agree == keys.agree
        else { throw VerificationError("it does not list this device with the correct keys") }
        let (degree, pairs): (Double, Int) = devices.count <= 64 ? (64, 1) : devices.count <= 256 ? (42, 22) : (64, 41)
        guard self.sumID == sumID, members == Self.selectCommittee(of: sumID, from: devices.map { ($0.id, $0.leaves) }),
            threshold == 2 * members.count / 3 + 1, pairProbability == min(1, degree / Double(devices.count - 1)),
            minNeighbours == pairs
        else { throw VerificationError("its committee or masking graph was tampered with") }
        if let invalid = devices.first(where: { !$0.keys.hasValidSignature }) {
            throw VerificationError("the keys of \(invalid.id) have an invalid signature")
        }
        return position
    }

    /// Throws if the sum of these devices would reveal too much about any one of them.
    func verify(present: [Int]) throws {
        guard present.allSatisfy(devices.indices.contains), zip(present, present.dropFirst()).allSatisfy({ $0 < $1 })
        else { throw VerificationError("the device list must hold unique, sorted indexes into the plan") }
        // If any device has a key certificate, only certified devices count: the broker's operator could fabricate the
        // others.
        let count =
            devices.contains(where: \.hasCertificate)
            ? present.filter { devices[$0].hasCertificate }.count : present.count
        guard count >= atLeast else { throw VerificationError("too few devices: \(count) of the required \(atLeast)") }
        let presentSet = Set(present)
        guard present.allSatisfy({ presentSet.intersection(neighbours(of: $0)).count >= minNeighbours }) else {
            throw VerificationError("a device would be exposed: too many of its masking neighbours dropped out")
        }
    }

    /// Returns the statement that a committee member signs: exactly these devices are in the sum.
    func statement(present: [Int]) -> Data {
        .labelled("present", digest + Data(littleEndian: present.map { UInt32($0) }))
    }

    func neighbours(of device: Int) -> [Int] {
        Self.neighbours(of: device, among: devices.count, probability: pairProbability, digest: digest)
    }

    /// Returns the devices that share a pairwise mask with `device`, chosen pseudorandomly from the plan's digest.
    static func neighbours(of device: Int, among count: Int, probability: Double, digest: Data) -> [Int] {
        var stream = KeyStream(seed: digest)
        return (0..<count).filter { other in
            let position = min(device, other) * count + max(device, other)
            return other != device && (probability == 1 || Double(stream.word(at: position)) < probability * 0x1p32)
        }
    }

    /// Selects the committee that unmasks a sum. Devices that may go offline are eligible only if fewer than four stay.
    static func selectCommittee(of sumID: String, from devices: [(id: String, leaves: Bool)]) -> [Int] {
        let staying = devices.indices.filter { !devices[$0].leaves }
        let ranked = (staying.count >= 4 ? staying : Array(devices.indices)).map { position in
            (position: position, rank: Crypto.sha256(.labelled("member \(sumID) \(devices[position].id)")).hex)
        }
        return ranked.sorted { $0.rank < $1.rank }.prefix(20).map(\.position).sorted()
    }
}

extension Plan: Decodable {
    init(from decoder: any Decoder) throws {
        let fields = try FieldReader(decoder)
        try fields.checkVersion()
        sumID = try fields.required("sum_id")
        devices = try fields.required("devices") { (devices: [Device]) in
            (3...2000).contains(devices.count) && Set(devices.map(\.id)).count == devices.count
        }
        members = try fields.required("members")
        threshold = try fields.required("need")
        atLeast = try fields.required("at_least", where: (3...2000).contains)
        limit = try fields.optional("limit") { $0 > 0 }
        pairProbability = try fields.optional("pair_chance") ?? 1
        minNeighbours = try fields.optional("least_pairs") ?? 1
    }
}

/// Random access to a seed's ChaCha20 keystream (RFC 8439, nonce 0). Full masks come from libs/tasks/masks.
struct KeyStream {
    private var start: [UInt32] = [0x6170_7865, 0x3320_646E, 0x7962_2D32, 0x6B20_6574]
    private var block: [UInt32] = []

    static func key(of seed: Data) -> Data { Crypto.sha256(.labelled("stream", seed)) }

    init(seed: Data) {
        start += Self.key(of: seed).withUnsafeBytes { key in
            (0..<8).map { UInt32(littleEndian: key.loadUnaligned(fromByteOffset: 4 * $0, as: UInt32.self)) }
        }
        start += [0, 0, 0, 0]
    }

    mutating func word(at position: Int) -> UInt32 {
        if block.isEmpty || start[12] != position / 16 {
            start[12] = UInt32(position / 16)
            block = start
            for round in 0..<20 {
                let diagonal = round % 2
                for i in 0..<4 {
                    quarterRound(i, 4 + (i + diagonal) % 4, 8 + (i + 2 * diagonal) % 4, 12 + (i + 3 * diagonal) % 4)
                }
            }
        }
        return block[position % 16] &+ start[position % 16]
    }

    private mutating func quarterRound(_ a: Int, _ b: Int, _ c: Int, _ d: Int) {
        mix(a, b, d, by: 16)
        mix(c, d, b, by: 12)
        mix(a, b, d, by: 8)
        mix(c, d, b, by: 7)
    }

    private mutating func mix(_ sum: Int, _ added: Int, _ turned: Int, by bits: UInt32) {
        block[sum] &+= block[added]
        let value = block[turned] ^ block[sum]
        block[turned] = value << bits | value >> (32 - bits)
    }
}
